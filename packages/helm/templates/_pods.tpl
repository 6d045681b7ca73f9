{{/* What the members, the Jobs and the recorder have in common. OWN is their section of the values. */}}

{{/* (list $ OWN) */}}
{{- define "rusd.podFields" -}}
{{- $values := (first .).Values }}
{{- $own := last . }}
{{- $fields := pick $values "priorityClassName" "runtimeClassName" "schedulerName" "hostAliases" }}
{{- range list "nodeSelector" "tolerations" }}{{ $_ := set $fields . (get $own . | default (get $values .)) }}{{ end }}
{{- $secrets := list }}
{{- range concat ($values.global.imagePullSecrets | default list) ($values.image.pullSecrets | default list) }}
{{- $secrets = append $secrets (kindIs "string" . | ternary (dict "name" .) .) }}
{{- end -}}
# A Service named etcd would set ETCD_* variables.
enableServiceLinks: false
automountServiceAccountToken: {{ $own.automountServiceAccountToken | default false }}
securityContext: {{ include "rusd.podSecurityContext" . }}
{{- include "rusd.fields" (list (first .) (set $fields "imagePullSecrets" (uniq $secrets))) }}
{{- end }}

{{/* (list $ OWN) */}}
{{- define "rusd.containerFields" -}}
{{- $root := first . }}
{{- with $root.Values.image }}
{{- $name := list ($root.Values.global.imageRegistry | default .registry) .repository | compact | join "/" -}}
image: "{{ $name }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ include "rusd.text" .tag | default $root.Chart.AppVersion }}{{ end }}"
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
command: [rusd]
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ include "rusd.containerSecurityContext" . }}
{{- end }}

{{/* (list $ OWN COMPONENT): the metadata of a pod that the NetworkPolicy admits as a client. */}}
{{- define "rusd.clientPodMetadata" -}}
{{- $root := first . }}
{{- $own := index . 1 }}
{{- $client := dict (print (include "rusd.fullname" $root) "-client") "true" -}}
metadata:
  labels: {{ include "rusd.union" (list $root (include "rusd.selector" (list $root (last .))) $client $own.podLabels $root.Values.commonLabels) }}
  annotations: {{ include "rusd.union" (list $root $own.podAnnotations) }}
{{- end }}

{{/* (list $ PERSISTENCE) */}}
{{- define "rusd.claimSpec" -}}
{{- $global := (first .).Values.global }}
{{- with last . -}}
accessModes: {{ .accessModes | default (list "ReadWriteOnce") | toJson }}
resources:
  requests: {storage: {{ quote .size }}}
{{- with coalesce $global.storageClass .storageClass $global.defaultStorageClass }}
storageClassName: {{ eq . "-" | ternary "" . | quote }}
{{- end }}
{{- include "rusd.fields" (list (first $) (pick . "selector")) }}
{{- end }}
{{- end }}
