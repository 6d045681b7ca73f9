{{- include "rusd.restoreDefaults" . -}}
{{- $history := .Values.history }}
{{- if $history.enabled }}
{{- $selector := include "rusd.selector" (list . "history") -}}
apiVersion: apps/v1
kind: Deployment
{{ include "rusd.metadata" (dict "root" . "suffix" "-history" "labels" $selector) }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ $selector }}
  template:
    {{- $annotations := include "rusd.union" (list . $history.podAnnotations (and .Values.metrics.enabled .Values.metrics.podAnnotations)) }}
    {{- include "rusd.clientPodMetadata" (list . (dict "podLabels" $history.podLabels "podAnnotations" $annotations) "history") | nindent 4 }}
    spec:
      {{- include "rusd.podFields" (list . $history) | nindent 6 }}
      {{- include "rusd.fields" (list . (pick $history "serviceAccountName")) | indent 6 }}
      containers:
        - name: recorder
          {{- include "rusd.containerFields" (list . $history) | nindent 10 }}
          args:
            - history
            - record
            - --to={{ include "rusd.historyTarget" . }}
            - --keep={{ $history.keep }}
            {{- range $history.recipients }}
            - --recipient={{ . }}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - --listen-metrics-urls=http://0.0.0.0:{{ .Values.containerPorts.metrics }}
            {{- end }}
            {{- include "rusd.expand" (list . $history.extraArgs) | nindent 12 }}
          {{- if .Values.metrics.enabled }}
          ports:
            - {name: metrics, containerPort: {{ .Values.containerPorts.metrics }}, protocol: TCP}
          {{- end }}
          env:
            {{- include "rusd.clientEnv" . | nindent 12 }}
            {{- include "rusd.expand" (list . $history.extraEnvVars) | nindent 12 }}
          {{- with $history.extraEnvVarsSecret }}
          envFrom:
            - secretRef: {name: {{ tpl . $ | quote }}}
          {{- end }}
          resources: {{ toJson $history.resources }}
          volumeMounts:
            - {name: {{ include "rusd.volumeName" (list . "credentials") }}, mountPath: /etc/rusd, readOnly: true}
            - {name: tmp, mountPath: /var/tmp}
            {{- if not $history.s3Url }}
            - {name: backup, mountPath: /backup}
            {{- end }}
      volumes:
        {{- include "rusd.credentialsVolume" (list . $history "client") | nindent 8 }}
        - {name: tmp, emptyDir: {}}
        {{- if not $history.s3Url }}
        - name: backup
          persistentVolumeClaim:
            claimName: {{ include "rusd.historyClaim" . }}
        {{- end }}
{{- if not (or $history.s3Url $history.persistence.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "rusd.metadata" (dict "root" . "suffix" "-history" "labels" $selector "annotations" (dict "helm.sh/resource-policy" "keep")) }}
spec: {{- include "rusd.claimSpec" (list . $history.persistence) | nindent 2 }}
{{- end }}
{{- end }}
