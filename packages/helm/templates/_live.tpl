{{/* Reads the running release. */}}

{{/* (list $ KIND NAME): the object in the cluster, as JSON. It is always empty under `helm template`. */}}
{{- define "rusd.live" -}}
{{- $kind := index . 1 -}}
{{ lookup (eq $kind "StatefulSet" | ternary "apps/v1" "v1") $kind (include "rusd.namespace" (first .)) (last .) | toJson }}
{{- end }}

{{/* The StatefulSet's pod template and the members' pods, as a JSON list. Either can exist without the other. */}}
{{- define "rusd.livePods" -}}
{{- $set := include "rusd.live" (list . "StatefulSet" (include "rusd.fullname" .)) | fromJson }}
{{- $pods := list (dig "spec" "template" dict $set) }}
{{- range include "rusd.members" . | splitList "," }}
{{- $pods = append $pods (include "rusd.live" (list $ "Pod" .) | fromJson) }}
{{- end }}
{{- compact $pods | toJson }}
{{- end }}

{{/* Not empty if this pod's member is rusd. */}}
{{- define "rusd.runsRusd" -}}
{{- range .spec.containers }}{{ if and (eq .name "etcd") (has "rusd" (.command | default list)) }}true{{ end }}{{ end }}
{{- end }}
