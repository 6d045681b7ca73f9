{{- /*
Allows one restore. A hook creates this ConfigMap before an install, and another removes it once the cluster serves.
Without it the members only join, and none reads the history.
*/}}
{{- include "rusd.restoreDefaults" . -}}
{{- if include "rusd.startsFromHistory" . }}
{{- $members := include "rusd.members" . }}
{{- /* Also after an upgrade, which may have repaired the install or outlasted its timeout. */}}
{{- $after := "post-install,post-upgrade" }}
---
apiVersion: v1
kind: ConfigMap
{{ include "rusd.metadata" (dict "root" . "suffix" "-founding" "annotations" (dict "helm.sh/hook" "pre-install" "helm.sh/hook-delete-policy" "before-hook-creation")) }}
data:
  SELF_JOIN: create
  FOUNDER: {{ splitList "," $members | first | quote }}
{{- include "rusd.job" (dict "root" . "suffix" "-founded" "events" $after "weight" "-2" "timeout" .Values.startFromHistory.timeout "commands" (list (list "ready" "--members" $members)) "credentials" (list "client")) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "rusd.metadata" (dict "root" . "suffix" "-founding" "annotations" (dict "helm.sh/hook" $after "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded")) }}
{{- end }}
