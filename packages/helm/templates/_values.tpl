{{/* Reads values in the forms that Helm and Bitnami's chart allow. */}}

{{/*
Puts back the defaults that a null has deleted, since null is the only way to take back a parent chart's value. Every
template begins with this. A template cannot read values.yaml, so files/defaults.yaml links to it.
*/}}
{{- define "rusd.restoreDefaults" -}}
{{- include "rusd.restoreSection" (list .Values (.Files.Get "files/defaults.yaml" | fromYaml)) }}
{{- end }}

{{/* (list VALUES DEFAULTS). Null still turns a switch off, and removes what is optional in a manifest. */}}
{{- define "rusd.restoreSection" -}}
{{- $values := first . }}
{{- $optional := list "resources" "podAnnotations" "additionalLabels" "interval" "podAntiAffinityPreset" "minReadySeconds" "updateStrategy" }}
{{- range $key, $default := last . }}
  {{- $value := index $values $key }}
  {{- if or (has $key $optional) (kindIs "bool" $default) }}
  {{- else if kindIs "invalid" $value }}
    {{- $_ := set $values $key $default }}
  {{- else if and (kindIs "map" $default) (kindIs "map" $value) (not (regexMatch "(Probe|SecurityContext)$" $key)) }}
    {{- include "rusd.restoreSection" (list $value $default) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A string or a number as text. Helm reads a file's numbers as floats, and would print 1000000 as 1e+06. */}}
{{- define "rusd.text" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) }}{{ printf "%.0f" . }}{{ else }}{{ . }}{{ end }}
{{- end }}
