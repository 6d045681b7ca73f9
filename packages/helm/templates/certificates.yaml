{{- include "rusd.restoreDefaults" . -}}
{{- $name := include "rusd.fullname" . }}
{{- $service := print $name "." (include "rusd.namespace" .) }}
{{- $headless := include "rusd.headlessHost" . }}
{{- range $side := list "client" "peer" }}
{{- $certificate := include "rusd.certificate" (list $ $side) | fromJson }}
{{- if $certificate.issuer }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "rusd.metadata" (dict "root" $ "name" $certificate.secret) }}
spec:
  secretName: {{ $certificate.secret }}
  issuerRef: {{ toJson $certificate.issuer }}
  privateKey: {algorithm: ECDSA, size: 256}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - "*.{{ $headless }}"
    - {{ $headless }}
    {{- if eq $side "client" }}
    - {{ $name }}
    - {{ $service }}
    - {{ $service }}.svc
    - {{ $service }}.svc.{{ $.Values.clusterDomain }}
    - localhost
    {{- include "rusd.expand" (list $ $.Values.auth.certManager.extraDnsNames) | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
