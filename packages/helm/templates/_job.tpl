{{/* A hook that runs `rusd cluster` commands in order: (dict "root" "suffix" "events" "commands" "credentials"),
and optionally weight and timeout. */}}
{{- define "rusd.job" }}
{{- $root := .root }}
{{- $own := $root.Values.preUpgradeJob }}
{{- $hook := dict "helm.sh/hook" .events "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- with .weight }}{{ $_ := set $hook "helm.sh/hook-weight" . }}{{ end }}
{{- $timeout := .timeout | default $own.timeout }}
{{- $annotations := include "rusd.union" (list $root $own.annotations $hook) }}
---
apiVersion: batch/v1
kind: Job
{{ include "rusd.metadata" (dict "root" $root "suffix" .suffix "labels" (include "rusd.selector" (list $root "hook")) "annotations" $annotations) }}
spec:
  # The commands retry by themselves.
  backoffLimit: 0
  template:
    {{- include "rusd.clientPodMetadata" (list $root $own "hook") | nindent 4 }}
    spec:
      restartPolicy: Never
      {{- include "rusd.podFields" (list $root $own) | nindent 6 }}
      {{- include "rusd.fields" (list $root (pick $own "affinity")) | indent 6 }}
      {{- range $field, $commands := dict "initContainers" (initial .commands) "containers" (list (last .commands)) }}
      {{- if $commands }}
      {{ $field }}:
        {{- range $commands }}
        - name: {{ first . }}
          {{- include "rusd.containerFields" (list $root $own) | nindent 10 }}
          args: {{ concat (list "cluster") . (list "--timeout" $timeout) | toJson }}
          env: {{- include "rusd.clientEnv" $root | nindent 12 }}
          resources: {{ toJson $own.resources }}
          volumeMounts:
            - {name: {{ include "rusd.volumeName" (list $root "credentials") }}, mountPath: /etc/rusd, readOnly: true}
        {{- end }}
      {{- end }}
      {{- end }}
      volumes: {{- include "rusd.credentialsVolume" (concat (list $root $own) .credentials) | nindent 8 }}
{{- end }}
