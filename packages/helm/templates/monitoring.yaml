{{- include "rusd.restoreDefaults" . -}}
{{- $job := print (include "rusd.namespace" .) "/" (include "rusd.fullname" .) }}
{{- $history := .Values.history }}
{{- with and .Values.metrics.enabled .Values.metrics.podMonitor.enabled .Values.metrics.podMonitor }}
{{- $monitor := . }}
{{- range list "etcd" (and $history.enabled "history") | compact }}
{{- $suffix := eq . "history" | ternary "-history" "" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "rusd.metadata" (dict "root" $ "suffix" $suffix "namespace" $monitor.namespace "labels" $monitor.additionalLabels) }}
spec:
  namespaceSelector:
    matchNames: [{{ include "rusd.namespace" $ | quote }}]
  selector:
    matchLabels: {{ include "rusd.selector" (list $ .) }}
  podMetricsEndpoints:
    - port: metrics
      {{- include "rusd.fields" (list $ (pick $monitor "interval" "scrapeTimeout")) | indent 6 }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}{{ $suffix }}}
        {{- include "rusd.expand" (list $ $monitor.relabelings) | nindent 8 }}
{{- end }}
{{- end }}
{{- with and .Values.metrics.enabled .Values.metrics.prometheusRule.enabled .Values.metrics.prometheusRule }}
{{- $alerts := $.Files.Get "files/alerts.yml" | replace `job="etcd` (printf `job="%s` $job) | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "rusd.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) }}
spec:
  groups:
    {{- range $alerts.groups }}
    {{- if or $history.enabled (ne .name "etcd-history") }}
    {{- list . | toYaml | nindent 4 }}
    {{- end }}
    {{- end }}
    {{- if $history.enabled }}
    - name: etcd-history-pods
      rules:
        - alert: EtcdHistoryRecorderMissing
          expr: absent(up{job="{{ $job }}-history"})
          for: 5m
        {{- if $history.verify.enabled }}
        {{- $cronJob := printf `{namespace=%q, cronjob=%q}` (include "rusd.namespace" $) (include "rusd.verifyName" $) }}
        # From kube-state-metrics. A run takes at most an hour.
        - alert: EtcdHistoryNotVerified
          expr: >-
            kube_cronjob_status_last_schedule_time{{ $cronJob }}
            unless kube_cronjob_status_last_schedule_time{{ $cronJob }}
            <= kube_cronjob_status_last_successful_time{{ $cronJob }}
          for: 1h
        {{- end }}
    {{- end }}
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
