{{- /* Only a member that starts empty needs these. Outside the pod template, changing them restarts nobody. */}}
{{- include "rusd.restoreDefaults" . -}}
{{- $seeds := list }}
{{- range include "rusd.members" . | splitList "," }}
{{- $seeds = append $seeds (print . "=" (include "rusd.memberUrl" (list $ "peer" .))) }}
{{- end }}
{{- /* Members cannot see data outside the seeds, as after a forced reduction of replicaCount. */}}
{{- $surplus := printf "data-%s-%d" (include "rusd.fullname" .) (len $seeds) -}}
apiVersion: v1
kind: ConfigMap
{{ include "rusd.metadata" (dict "root" . "suffix" "-seeds") }}
data:
  SEEDS: {{ join "," $seeds | quote }}
  SELF_JOIN: {{ if or .Values.startFromHistory.enabled (include "rusd.live" (list . "PersistentVolumeClaim" $surplus) | fromJson) }}join{{ else }}{{ .Values.selfJoin }}{{ end }}
  FOUNDER: ""
  # For the checks of the next upgrade.
  SURVIVOR: {{ quote .Values.recovery.survivor }}
