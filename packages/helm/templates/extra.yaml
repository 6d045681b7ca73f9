{{- include "rusd.restoreDefaults" . -}}
{{- range .Values.extraDeploy }}
---
{{ include "rusd.expand" (list $ .) }}
{{- end }}
