{{/* Security contexts, as JSON. OWN is the section of the values for the members, the Jobs or the recorder. */}}

{{/* (list $ OWN KEY): the context that the values give. */}}
{{- define "rusd.securityContext" -}}
{{- $root := first . }}
{{- $context := mergeOverwrite (get $root.Values (last .) | deepCopy) (get (index . 1) (last .) | default dict) }}
{{- $adapt := $root.Values.global.compatibility.openshift.adaptSecurityContext }}
{{- if or (eq $adapt "force") (and (eq $adapt "auto") (include "rusd.onOpenShift" $root)) }}
{{- $context = omit $context "fsGroup" "runAsUser" "runAsGroup" }}
{{- end }}
{{- empty $context.enabled | ternary dict (omit $context "enabled") | toJson }}
{{- end }}

{{- define "rusd.onOpenShift" -}}
{{- $forced := eq .Values.global.compatibility.openshift.adaptSecurityContext "force" }}
{{- if or $forced (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}true{{ end }}
{{- end }}

{{/*
(list $ OWN). The image runs as root, which kubeadm needs. So if the values name no user, this names that of Bitnami's
image. Members that already run without one stay so, because fsGroup cannot open root's files on every kind of volume.
*/}}
{{- define "rusd.containerSecurityContext" -}}
{{- $root := first . }}
{{- $context := include "rusd.securityContext" (append . "containerSecurityContext") | fromJson }}
{{- if and (eq (include "rusd.givenUser" .) "unnamed") (not (include "rusd.onOpenShift" $root)) }}
  {{- $live := include "rusd.livePods" $root | fromJsonArray | first }}
  {{- if not (and $live (include "rusd.runsRusd" $live) (eq (include "rusd.podUser" $live) "unnamed")) }}
    {{- $_ := set $context "runAsUser" 1001 }}
  {{- end }}
{{- end }}
{{- toJson $context }}
{{- end }}

{{/*
(list $ OWN). OnRootMismatch would skip the files of an earlier user. Always is not the default, because it changes the
files' ctime, by which a member tells a truncated WAL from a copied one.
*/}}
{{- define "rusd.podSecurityContext" -}}
{{- $root := first . }}
{{- $context := include "rusd.securityContext" (append . "podSecurityContext") | fromJson }}
{{- $user := include "rusd.givenUser" (list $root $root.Values) }}
{{- $mayDiffer := eq $user "unnamed" }}
{{- range include "rusd.livePods" $root | fromJsonArray }}
  {{- $mayDiffer = or $mayDiffer (ne (include "rusd.podUser" .) $user) }}
{{- end }}
{{- if and $mayDiffer $context.fsGroup }}{{ $_ := set $context "fsGroupChangePolicy" "Always" }}{{ end }}
{{- toJson $context }}
{{- end }}

{{/* (list POD-CONTEXT CONTAINER-CONTEXT): the user's ID, or "unnamed". */}}
{{- define "rusd.user" -}}
{{- $user := "unnamed" }}
{{- range compact . }}{{ if not (kindIs "invalid" .runAsUser) }}{{ $user = int .runAsUser }}{{ end }}{{ end }}
{{- $user }}
{{- end }}

{{/* (list $ OWN): the user that the values give. */}}
{{- define "rusd.givenUser" -}}
{{- $pod := include "rusd.securityContext" (append . "podSecurityContext") | fromJson }}
{{- include "rusd.user" (list $pod (include "rusd.securityContext" (append . "containerSecurityContext") | fromJson)) }}
{{- end }}

{{/* The user of the member in this pod. */}}
{{- define "rusd.podUser" -}}
{{- range .spec.containers }}
{{- if eq .name "etcd" }}{{ include "rusd.user" (list $.spec.securityContext .securityContext) }}{{ end }}
{{- end }}
{{- end }}
