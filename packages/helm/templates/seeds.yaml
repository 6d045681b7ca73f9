{{- /* Only a member that starts empty needs these. Outside the pod template, changing them restarts nobody. */}}
{{- $seeds := list }}
{{- range include "rusd.members" . | splitList "," }}
{{- $seeds = append $seeds (print . "=" (include "rusd.memberUrl" (list $ "peer" .))) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
{{ include "rusd.metadata" (dict "root" . "suffix" "-seeds") }}
data:
  SEEDS: {{ join "," $seeds | quote }}
  SELF_JOIN: {{ .Values.selfJoin }}
  # For the checks of the next upgrade.
  SURVIVOR: {{ quote .Values.recovery.survivor }}
