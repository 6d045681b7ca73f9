{{/* The server's flags, as a YAML map. */}}
{{- define "rusd.flags" -}}
{{- $survivor := .Values.recovery.survivor }}
{{- $member := $survivor | default "$(MY_POD_NAME)" }}
{{- $address := empty $survivor | ternary "0.0.0.0" "127.0.0.1" -}}
name: {{ $member }}
data-dir: /var/lib/etcd/data
listen-client-urls: {{ include "rusd.url" (list . "client" $address) }}
listen-peer-urls: {{ include "rusd.url" (list . "peer" $address) }}
listen-metrics-urls: http://0.0.0.0:{{ .Values.containerPorts.metrics }}
advertise-client-urls: {{ include "rusd.memberUrl" (list . "client" $member) }}
initial-advertise-peer-urls: {{ include "rusd.memberUrl" (list . "peer" $member) }}
{{- if $survivor }}
force-new-cluster: true
initial-cluster: {{ $member }}={{ include "rusd.memberUrl" (list . "peer" $member) }}
{{- else }}
{{ include "rusd.selfJoinFlags" . }}
{{- end }}
{{ include "rusd.securityFlags" . }}
{{- if .Values.prefixQuota.auto }}
prefix-quota-auto: true
{{- end }}
{{- if .Values.prefixQuota.rules }}
prefix-quota-file: /etc/rusd-prefix-quotas/rules.yaml
{{- end }}
{{- range $value := list "etcdVersion" "logLevel" "initialClusterToken" "autoCompactionMode" "autoCompactionRetention" }}
{{- with get $.Values $value }}
{{ kebabcase $value }}: {{ include "rusd.text" . | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- define "rusd.selfJoinFlags" -}}
self-join: $(SELF_JOIN)
initial-cluster: $(SEEDS)
{{- if include "rusd.password" . | fromJson }}
self-join-password-file: /etc/rusd/password
{{- end }}
{{- if .Values.auth.client.secureTransport }}
self-join-trusted-ca-file: /etc/rusd/client/ca.crt
{{- end }}
{{- if .Values.startFromSnapshot.enabled }}
self-join-snapshot: {{ print "/snapshot/" .Values.startFromSnapshot.snapshotFilename | quote }}
{{- else if .Values.startFromHistory.enabled }}
self-join-snapshot: /snapshot/history.db
{{- end }}
{{- end }}

{{- define "rusd.securityFlags" -}}
{{- range $side, $prefix := dict "client" "" "peer" "peer-" }}
{{- $tls := get $.Values.auth $side }}
{{- if include "rusd.certificate" (list $ $side) | fromJson }}
{{ $prefix }}cert-file: /etc/rusd/{{ $side }}/tls.crt
{{ $prefix }}key-file: /etc/rusd/{{ $side }}/tls.key
{{- if or $tls.enableAuthentication $tls.caFilename (eq $side "peer") }}
{{ $prefix }}trusted-ca-file: /etc/rusd/{{ $side }}/ca.crt
{{- end }}
{{- if $tls.enableAuthentication }}
{{ $prefix }}client-cert-auth: true
{{- end }}
{{- else if $tls.secureTransport }}
{{ $prefix }}auto-tls: true
{{- end }}
{{- end }}
{{- if include "rusd.tokenKey" . | fromJson }}
auth-token: jwt,priv-key=/etc/rusd/tokenKey,sign-method={{ .Values.auth.token.signMethod }},ttl={{ .Values.auth.token.ttl }}
{{- end }}
{{- end }}
