{{/* Where the password, the token key and the certificates are. Each is JSON, and {} if it is not in use. */}}

{{- define "rusd.password" -}}
{{- $rbac := .Values.auth.rbac }}
{{- if not (or $rbac.create $rbac.enabled) }}{}
{{- else if $rbac.existingSecret }}
{{- dict "secret" (tpl $rbac.existingSecret .) "key" ($rbac.existingSecretPasswordKey | default "etcd-root-password") | toJson }}
{{- else }}
{{- dict "secret" (include "rusd.fullname" .) "key" "etcd-root-password" "managed" true | toJson }}
{{- end }}
{{- end }}

{{- define "rusd.tokenKey" -}}
{{- $token := .Values.auth.token }}
{{- if not (and $token.enabled (eq $token.type "jwt")) }}{}
{{- else if $token.privateKey.existingSecret }}
{{- dict "secret" (tpl $token.privateKey.existingSecret .) "key" $token.privateKey.filename | toJson }}
{{- else }}
{{- dict "secret" (print (include "rusd.fullname" .) "-jwt-token") "key" "jwt-token.pem" "managed" true | toJson }}
{{- end }}
{{- end }}

{{/* (list $ "client"|"peer") */}}
{{- define "rusd.certificate" -}}
{{- $root := first . }}
{{- $side := last . }}
{{- $tls := get $root.Values.auth $side }}
{{- $manager := $root.Values.auth.certManager }}
{{- $issuer := and (eq $side "peer") $manager.peerIssuerRef | default $manager.issuerRef }}
{{- if or (not $tls.secureTransport) $tls.useAutoTLS }}{}
{{- else if $tls.existingSecret }}
{{- dict "secret" (tpl $tls.existingSecret $root) "cert" $tls.certFilename "key" $tls.certKeyFilename "ca" ($tls.caFilename | default "ca.crt") | toJson }}
{{- else if $issuer }}
{{- dict "secret" (printf "%s-%s-tls" (include "rusd.fullname" $root) $side) "cert" "tls.crt" "key" "tls.key" "ca" "ca.crt" "issuer" $issuer | toJson }}
{{- else }}
{{- fail (printf "auth.%s.secureTransport needs auth.%s.existingSecret or auth.certManager.issuerRef" $side $side) }}
{{- end }}
{{- end }}

{{/* (list $ OWN NAME…): a volume for /etc/rusd, with those of client/, peer/, password and tokenKey that are in use. */}}
{{- define "rusd.credentialsVolume" -}}
{{- $root := first . -}}
- name: {{ include "rusd.volumeName" (list $root "credentials") }}
  projected:
    # Without an fsGroup the files are root's.
    defaultMode: {{ if (include "rusd.securityContext" (list $root (index . 1) "podSecurityContext") | fromJson).fsGroup }}0440{{ else }}0444{{ end }}
    sources:
      {{- range $name := slice . 2 }}
      {{- if has $name (list "client" "peer") }}
      {{- with include "rusd.certificate" (list $root $name) | fromJson }}
      - secret:
          name: {{ quote .secret }}
          items:
            - {key: {{ quote .cert }}, path: {{ $name }}/tls.crt}
            - {key: {{ quote .key }}, path: {{ $name }}/tls.key}
            - {key: {{ quote .ca }}, path: {{ $name }}/ca.crt}
      {{- end }}
      {{- else }}
      {{- with include (print "rusd." $name) $root | fromJson }}
      - secret:
          name: {{ quote .secret }}
          items:
            - {key: {{ quote .key }}, path: {{ $name }}}
      {{- end }}
      {{- end }}
      {{- end }}
{{- end }}

{{/* The variables with which rusd's commands connect as root. */}}
{{- define "rusd.clientEnv" -}}
- {name: ETCDCTL_ENDPOINTS, value: {{ include "rusd.endpoints" . | quote }}}
{{- if .Values.auth.client.secureTransport }}
- {name: ETCDCTL_CACERT, value: /etc/rusd/client/ca.crt}
- {name: ETCDCTL_CERT, value: /etc/rusd/client/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/rusd/client/tls.key}
{{- end }}
{{- with include "rusd.password" . | fromJson }}
- name: ROOT_PASSWORD
  valueFrom:
    # The chart's own Secret does not exist yet before the upgrade that enables authentication.
    secretKeyRef: {name: {{ quote .secret }}, key: {{ quote .key }}, optional: {{ .managed | default false }}}
- {name: ETCDCTL_USER, value: "root:$(ROOT_PASSWORD)"}
{{- end }}
{{- end }}
