{{- include "rusd.restoreDefaults" . -}}
{{- $history := .Values.history }}
{{- if and $history.enabled $history.verify.enabled -}}
apiVersion: batch/v1
kind: CronJob
{{ include "rusd.metadata" (dict "root" . "name" (include "rusd.verifyName" .) "labels" (include "rusd.selector" (list . "history-verify"))) }}
spec:
  schedule: {{ quote $history.verify.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      # A run that hangs would keep all later ones from starting.
      activeDeadlineSeconds: 3600
      template:
        {{- include "rusd.clientPodMetadata" (list . $history "history-verify") | nindent 8 }}
        spec:
          restartPolicy: Never
          {{- include "rusd.podFields" (list . $history) | nindent 10 }}
          {{- include "rusd.fields" (list . (pick $history "serviceAccountName")) | indent 10 }}
          {{- if not $history.s3Url }}
          # Only one node can mount the recorder's volume.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector: {matchLabels: {{ include "rusd.selector" (list . "history") }}}
          {{- end }}
          containers:
            - name: verify
              {{- include "rusd.containerFields" (list . $history) | nindent 14 }}
              args:
                - history
                - verify
                - --from={{ include "rusd.historyTarget" . }}
                {{- include "rusd.identityFlag" . | nindent 16 }}
              env:
                {{- include "rusd.clientEnv" . | nindent 16 }}
                {{- include "rusd.expand" (list . $history.extraEnvVars) | nindent 16 }}
              {{- with $history.extraEnvVarsSecret }}
              envFrom:
                - secretRef: {name: {{ tpl . $ | quote }}}
              {{- end }}
              resources: {{ toJson $history.resources }}
              volumeMounts:
                - {name: {{ include "rusd.volumeName" (list . "credentials") }}, mountPath: /etc/rusd, readOnly: true}
                {{- include "rusd.identityMount" . | nindent 16 }}
                {{- if not $history.s3Url }}
                - {name: backup, mountPath: /backup, readOnly: true}
                {{- end }}
          volumes:
            {{- include "rusd.credentialsVolume" (list . $history "client") | nindent 12 }}
            {{- include "rusd.identityVolume" (list . $history) | nindent 12 }}
            {{- if not $history.s3Url }}
            - {name: backup, persistentVolumeClaim: {claimName: {{ include "rusd.historyClaim" . }}}}
            {{- end }}
{{- end }}
