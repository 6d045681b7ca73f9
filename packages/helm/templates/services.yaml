{{- include "rusd.restoreDefaults" . -}}
{{- $service := .Values.service -}}
apiVersion: v1
kind: Service
{{ include "rusd.metadata" (dict "root" . "suffix" "-headless" "annotations" $service.headless.annotations) }}
spec:
  clusterIP: None
  # Members must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {{ include "rusd.selector" (list . "etcd") }}
  ports:
    {{- range list "client" "peer" }}
    {{- /* The name is that of an SRV record, and etcd's discovery appends -ssl for TLS. */}}
    {{- $name := get $service (print . "PortNameOverride") }}
    - name: {{ $name | default . }}{{ if and $name (get $.Values.auth .).secureTransport }}-ssl{{ end }}
      port: {{ get $.Values.containerPorts . }}
      targetPort: {{ . }}
    {{- end }}
{{- if $service.enabled }}
{{- $fields := pick $service "type" "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig" }}
{{- if ne $service.type "ClusterIP" }}
{{- $fields = merge $fields (pick $service "externalTrafficPolicy") }}
{{- end }}
{{- if eq $service.type "LoadBalancer" }}
{{- $fields = merge $fields (pick $service "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges") }}
{{- end }}
{{- /* Bitnami's chart serves ports.client, while parent charts connect to port. If they differ, both may have clients. */}}
{{- $ports := list (int $service.ports.client) (int $service.port) | compact | uniq }}
{{- if eq (first $ports) 2379 }}{{ $ports = reverse $ports }}{{ end }}
{{- $aliases := rest $ports }}
{{- range include "rusd.expand" (list . $service.extraPorts) | fromYamlArray }}{{ $aliases = without $aliases (int .port) }}{{ end }}
---
apiVersion: v1
kind: Service
{{ include "rusd.metadata" (dict "root" . "annotations" $service.annotations) }}
spec:
  {{- include "rusd.fields" (list . $fields) | indent 2 }}
  selector: {{ include "rusd.selector" (list . "etcd") }}
  ports:
    - name: {{ $service.clientPortNameOverride | default "client" }}
      port: {{ first $ports }}
      targetPort: client
      {{- with and (ne $service.type "ClusterIP") ($service.nodePorts.client | default $service.nodePorts.clientPort) }}
      nodePort: {{ . }}
      {{- end }}
    {{- range $aliases }}
    - {name: client-alias, port: {{ . }}, targetPort: client}
    {{- end }}
    {{- if .Values.metrics.useSeparateEndpoint }}
    - name: {{ $service.metricsPortNameOverride | default "metrics" }}
      port: {{ $service.ports.metrics | default .Values.containerPorts.metrics }}
      targetPort: metrics
    {{- end }}
    {{- include "rusd.expand" (list . $service.extraPorts) | nindent 4 }}
{{- end }}
