{{/* Keeps the user's extra volumes, flags and variables from colliding with the chart's. */}}

{{/* (list $ NAME): the name of one of the chart's volumes. Sidecars may mount it, so it changes only if it is taken. */}}
{{- define "rusd.volumeName" -}}
{{- range include "rusd.expand" (list (first .) (first .).Values.extraVolumes) | fromYamlArray }}
{{- if eq .name (last $) }}rusd-{{ end }}
{{- end }}
{{- last . }}
{{- end }}

{{/* (list $ PATH): not empty if extraVolumeMounts has this path. */}}
{{- define "rusd.isMounted" -}}
{{- range include "rusd.expand" (list (first .) (first .).Values.extraVolumeMounts) | fromYamlArray }}
{{- if eq (clean .mountPath) (last $) }}true{{ end }}
{{- end }}
{{- end }}

{{/* extraArgs. The recovery pod sets the initial cluster state itself. */}}
{{- define "rusd.extraArgs" -}}
{{- $skipsValue := false }}
{{- range include "rusd.expand" (list . .Values.extraArgs) | fromYamlArray }}
{{- if $skipsValue }}
{{- $skipsValue = false }}
{{- else if and $.Values.recovery.survivor (regexMatch "^--?initial-cluster-state" .) }}
{{- $skipsValue = not (contains "=" .) }}
{{- else }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* extraEnvVars, likewise. */}}
{{- define "rusd.extraEnvVars" -}}
{{- range include "rusd.expand" (list . .Values.extraEnvVars) | fromYamlArray }}
{{- if not (and $.Values.recovery.survivor (eq .name "ETCD_INITIAL_CLUSTER_STATE")) }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}
