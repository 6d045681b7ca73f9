{{- include "rusd.restoreDefaults" . -}}
{{- if .Values.serviceAccount.create -}}
apiVersion: v1
kind: ServiceAccount
{{ include "rusd.metadata" (set (pick .Values.serviceAccount "name" "labels" "annotations") "root" .) }}
automountServiceAccountToken: {{ .Values.serviceAccount.automountServiceAccountToken | default false }}
{{- end }}
