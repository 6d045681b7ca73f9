{{- include "rusd.restoreDefaults" . -}}
{{- $policy := .Values.networkPolicy }}
{{- $ports := .Values.containerPorts }}
{{- $members := printf "{matchLabels: %s}" (include "rusd.selector" (list . "etcd")) }}
{{- if $policy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "rusd.metadata" (dict "root" .) }}
spec:
  podSelector: {{ $members }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: {{ $ports.client }}}, {port: {{ $ports.peer }}}]
      from: [{podSelector: {{ $members }}}]
    - ports: [{port: {{ $ports.client }}}]
      {{- if not $policy.allowExternal }}
      from:
        - podSelector:
            matchLabels: { {{- include "rusd.fullname" . }}-client: "true"}
        {{- with $policy.ingressNSMatchLabels }}
        - namespaceSelector: {matchLabels: {{ toJson . }}}
          podSelector: {matchLabels: {{ toJson $policy.ingressNSPodMatchLabels }}}
        {{- end }}
      {{- end }}
    {{- if .Values.metrics.enabled }}
    - ports: [{port: {{ $ports.metrics }}}]
    {{- end }}
    {{- include "rusd.expand" (list . $policy.extraIngress) | nindent 4 }}
  egress:
    {{- if $policy.allowExternalEgress }}
    - {}
    {{- else }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - ports: [{port: {{ $ports.client }}}, {port: {{ $ports.peer }}}]
      to: [{podSelector: {{ $members }}}]
    {{- include "rusd.expand" (list . $policy.extraEgress) | nindent 4 }}
    {{- end }}
{{- end }}
