{{- range .Values.extraDeploy }}
---
{{ include "rusd.expand" (list $ .) }}
{{- end }}
