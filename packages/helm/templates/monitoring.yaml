{{- include "rusd.restoreDefaults" . -}}
{{- $job := print (include "rusd.namespace" .) "/" (include "rusd.fullname" .) }}
{{- with and .Values.metrics.enabled .Values.metrics.podMonitor.enabled .Values.metrics.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "rusd.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) }}
spec:
  namespaceSelector:
    matchNames: [{{ include "rusd.namespace" $ | quote }}]
  selector:
    matchLabels: {{ include "rusd.selector" (list $ "etcd") }}
  podMetricsEndpoints:
    - port: metrics
      {{- include "rusd.fields" (list $ (pick . "interval" "scrapeTimeout")) | indent 6 }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        {{- include "rusd.expand" (list $ .relabelings) | nindent 8 }}
{{- end }}
{{- with and .Values.metrics.enabled .Values.metrics.prometheusRule.enabled .Values.metrics.prometheusRule }}
{{- $alerts := $.Files.Get "files/alerts.yml" | replace `job="etcd"` (printf "job=%q" $job) | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "rusd.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) }}
spec:
  groups:
    {{- toYaml $alerts.groups | nindent 4 }}
    {{- with .rules }}
    - name: extra
      rules: {{- include "rusd.expand" (list $ .) | nindent 8 }}
    {{- end }}
{{- end }}
{{- with and .Values.metrics.enabled .Values.metrics.dashboard.enabled .Values.metrics.dashboard }}
---
apiVersion: v1
kind: ConfigMap
{{ include "rusd.metadata" (dict "root" $ "suffix" "-dashboard" "namespace" .namespace "labels" .additionalLabels) }}
data:
  rusd.json: {{ $.Files.Get "files/grafana-dashboard.json" | toJson }}
{{- end }}
