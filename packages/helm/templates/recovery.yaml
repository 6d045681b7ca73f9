{{- /* It exists only while the StatefulSet has no replicas, and no client or peer can reach it. */}}
{{- include "rusd.restoreDefaults" . -}}
{{- with .Values.recovery.survivor -}}
apiVersion: v1
kind: Pod
{{ include "rusd.metadata" (dict "root" $ "name" (print . "-recovery") "labels" (include "rusd.selector" (list $ "recovery"))) }}
spec: {{- include "rusd.memberPod" $ | nindent 2 }}
{{- end }}
