{{- /* Outside the pod template, so that members reload changed rules without a restart. */}}
{{- include "rusd.restoreDefaults" . -}}
{{- with .Values.prefixQuota.rules }}
{{- $rules := list }}
{{- range $rule := . }}
{{- /* Numbers from a file of values are floats, which would be written with an exponent. */}}
{{- $limits := dict }}
{{- range $name, $limit := pick $rule "bytes" "keys" }}
{{- $_ := set $limits $name (kindIs "string" $limit | ternary $limit (int64 $limit)) }}
{{- end }}
{{- $rules = append $rules (merge (omit $rule "bytes" "keys") $limits) }}
{{- range $other := without $.Values.prefixQuota.rules $rule }}
{{- if hasPrefix $other.prefix $rule.prefix }}
{{- fail (printf "prefixQuota.rules: %q overlaps %q, and rules cannot nest" $rule.prefix $other.prefix) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "rusd.metadata" (dict "root" $ "suffix" "-prefix-quotas") }}
data:
  rules.yaml: {{ dict "rules" $rules | toPrettyJson | quote }}
{{- end }}
