{{- include "rusd.restoreDefaults" . -}}
{{- $selector := include "rusd.selector" (list . "etcd") -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "rusd.metadata" (dict "root" .) }}
spec:
  replicas: {{ if .Values.recovery.survivor }}0{{ else }}{{ .Values.replicaCount }}{{ end }}
  serviceName: {{ include "rusd.fullname" . }}-headless
  # No member is ready until others run.
  podManagementPolicy: Parallel
  updateStrategy: {{ toJson .Values.updateStrategy }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ include "rusd.union" (list . $selector .Values.podLabels .Values.commonLabels) }}
      annotations: {{ include "rusd.union" (list . .Values.podAnnotations (and .Values.metrics.enabled .Values.metrics.podAnnotations)) }}
    spec:
      {{- /* Without the recovery settings, so that not even `kubectl scale` starts a member that forces a cluster. */}}
      {{- $values := set (omit .Values "recovery") "recovery" dict }}
      {{- include "rusd.memberPod" (set (omit . "Values") "Values" $values) | nindent 6 }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- include "rusd.fields" (list . (pick .Values.persistence "labels" "annotations")) | indent 8 }}
      spec: {{- include "rusd.claimSpec" (list . .Values.persistence) | nindent 8 }}
  {{- end }}
