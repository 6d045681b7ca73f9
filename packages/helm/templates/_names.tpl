{{/* Names, labels and URLs. They equal those of Bitnami's chart, since a takeover cannot change them. */}}

{{/* A parent chart's alias replaces .Chart.Name. */}}
{{- define "rusd.name" -}}
{{ .Values.nameOverride | default (eq .Chart.Name "rusd" | ternary "etcd" .Chart.Name) }}
{{- end }}

{{- define "rusd.fullname" -}}
{{- $name := include "rusd.name" . -}}
{{ .Values.fullnameOverride | default (contains $name .Release.Name | ternary .Release.Name (print .Release.Name "-" $name)) }}
{{- end }}

{{- define "rusd.namespace" -}}
{{ .Values.namespaceOverride | default .Release.Namespace }}
{{- end }}

{{/* (list $ VALUE): the value as YAML, with its templates expanded. Nothing if it is empty. */}}
{{- define "rusd.expand" -}}
{{- with last . }}{{ tpl (kindIs "string" . | ternary . (toYaml .)) (first $) }}{{ end }}
{{- end }}

{{/* (list $ MAP): likewise, without the map's empty entries. */}}
{{- define "rusd.fields" -}}
{{- range $key, $value := last . }}
{{- if $value }}
{{ $key }}: {{- include "rusd.expand" (list (first $) $value) | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* (list $ MAP…): likewise, for the union of the maps. The first one wins. */}}
{{- define "rusd.union" -}}
{{- $all := dict }}
{{- range rest . }}{{ $all = merge $all (include "rusd.expand" (list (first $) .) | fromYaml) }}{{ end }}
{{- toJson $all }}
{{- end }}

{{/* (list $ COMPONENT). Members are the component "etcd". */}}
{{- define "rusd.selector" -}}
{{- $root := first . -}}
{{ dict "app.kubernetes.io/name" (include "rusd.name" $root) "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" (last .) | toJson }}
{{- end }}

{{/* (dict "root" $), and optionally suffix, name, namespace, labels and annotations. */}}
{{- define "rusd.metadata" -}}
{{- $root := .root }}
{{- $helm := dict "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" (print "rusd-" $root.Chart.Version | replace "+" "_") -}}
metadata:
  name: {{ .name | default (print (include "rusd.fullname" $root) (.suffix | default "")) | quote }}
  namespace: {{ .namespace | default (include "rusd.namespace" $root) | quote }}
  labels: {{ include "rusd.union" (list $root .labels (include "rusd.selector" (list $root "etcd")) $helm $root.Values.commonLabels) }}
  annotations: {{ include "rusd.union" (list $root .annotations $root.Values.commonAnnotations) }}
{{- end }}

{{/* The pods' names, which are the members' names, with commas. */}}
{{- define "rusd.members" -}}
{{- range until (int .Values.replicaCount) }}{{ if . }},{{ end }}{{ include "rusd.fullname" $ }}-{{ . }}{{ end }}
{{- end }}

{{- define "rusd.headlessHost" -}}
{{ include "rusd.fullname" . }}-headless.{{ include "rusd.namespace" . }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* (list $ "client"|"peer" HOST) */}}
{{- define "rusd.url" -}}
{{- $values := (first .).Values }}
{{- $side := index . 1 -}}
http{{ if (get $values.auth $side).secureTransport }}s{{ end }}://{{ last . }}:{{ get $values.containerPorts $side }}
{{- end }}

{{/* (list $ "client"|"peer" POD) */}}
{{- define "rusd.memberUrl" -}}
{{ include "rusd.url" (append (initial .) (print (last .) "." (include "rusd.headlessHost" (first .)))) }}
{{- end }}

{{- define "rusd.endpoints" -}}
{{- range $index, $pod := include "rusd.members" . | splitList "," }}
{{- if $index }},{{ end }}{{ include "rusd.memberUrl" (list $ "client" $pod) }}
{{- end }}
{{- end }}
