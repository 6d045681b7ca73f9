{{- include "rusd.restoreDefaults" . -}}
{{- if .Values.pdb.create -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "rusd.metadata" (dict "root" .) }}
spec:
  {{- if .Values.pdb.minAvailable }}
  minAvailable: {{ .Values.pdb.minAvailable }}
  {{- else }}
  maxUnavailable: {{ dig "maxUnavailable" "" .Values.pdb | toString | default 1 }}
  {{- end }}
  selector:
    matchLabels: {{ include "rusd.selector" (list . "etcd") }}
{{- end }}
