{{- include "rusd.restoreDefaults" . -}}
{{- $password := include "rusd.password" . | fromJson }}
{{- if $password.managed }}
{{- $stored := include "rusd.live" (list . "Secret" $password.secret) | fromJson | dig "data" $password.key "" }}
{{- $value := .Values.auth.rbac.rootPassword }}
{{- $given := include "rusd.text" $value | b64enc }}
{{- $exactDigitsMax := 15 }}
{{- if and (not $stored) (kindIs "float64" $value) (gt (b64dec $given | len) $exactDigitsMax) }}
{{- fail "auth.rbac.rootPassword is a number that may have been rounded: put it in quotes" }}
{{- end }}
{{- /* Bitnami's chart may have stored a long number with an exponent. */}}
{{- if and $stored $given (ne $stored $given) (ne $stored (toString $value | b64enc)) }}
{{- fail (printf "auth.rbac.rootPassword differs from the Secret %s. To change it, first run `etcdctl user passwd root` and edit that Secret" $password.secret) }}
{{- end }}
---
# It outlives the release, like the volumes that need it.
apiVersion: v1
kind: Secret
{{ include "rusd.metadata" (dict "root" . "annotations" (dict "helm.sh/resource-policy" "keep")) }}
data:
  {{ $password.key }}: {{ coalesce $stored $given (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- $token := include "rusd.tokenKey" . | fromJson }}
{{- if $token.managed }}
{{- $stored := include "rusd.live" (list . "Secret" $token.secret) | fromJson | dig "data" $token.key "" }}
---
apiVersion: v1
kind: Secret
{{ include "rusd.metadata" (dict "root" . "name" $token.secret) }}
data:
  {{ $token.key }}: {{ if $stored }}{{ $stored }}{{ else }}{{ genPrivateKey "rsa" | b64enc }}{{ end }}
{{- end }}
