{{- /* Rejects values that cannot be honoured, where the schema could not say why. Renders nothing. */}}
{{- include "rusd.restoreDefaults" . -}}

{{- range $path, $advice := .Files.Get "files/unsupported.yaml" | fromYaml }}
  {{- $value := $.Values }}
  {{- range splitList "." $path }}{{ if kindIs "map" $value }}{{ $value = get $value . }}{{ end }}{{ end }}
  {{- if $value }}{{ fail (printf "%s is not supported: %s" $path $advice) }}{{ end }}
{{- end }}

{{- if or (contains "bitnami" .Values.image.repository) (regexMatch `-r\d+$` (toString .Values.image.tag)) }}
  {{- fail "image.repository and image.tag must name rusd's image, not etcd's. Select the version with etcdVersion" }}
{{- end }}
{{- range $name, $value := pick .Values "extraEnvVars" "extraVolumeMounts" "customStartupProbe" "customLivenessProbe" "customReadinessProbe" }}
  {{- if contains "/bitnami/" (toJson $value) }}
    {{- fail (printf "%s names a path of Bitnami's image. The volume is at /var/lib/etcd, and the certificates are in /etc/rusd" $name) }}
  {{- end }}
{{- end }}
{{- range list "/var/lib/etcd" "/etc/rusd" (and (or .Values.startFromSnapshot.enabled .Values.startFromHistory.enabled) "/snapshot") | compact }}
  {{- if include "rusd.isMounted" (list $ .) }}
    {{- fail (printf "extraVolumeMounts cannot have %s: the chart mounts a volume there" .) }}
  {{- end }}
{{- end }}
{{- if and (not .Values.persistence.enabled) (ne (include "rusd.volumeName" (list . "data")) "data") }}
  {{- fail "extraVolumes cannot have the name data: that is the member's own volume" }}
{{- end }}
{{- with .Values.persistentVolumeClaimRetentionPolicy }}
  {{- if and .enabled (has "Delete" (values .)) }}
    {{- fail "persistentVolumeClaimRetentionPolicy cannot be Delete: this chart never deletes a volume" }}
  {{- end }}
{{- end }}

{{- /* Kubernetes appends 11 characters for a label, which holds 63. */}}
{{- $nameLimit := 52 }}
{{- if gt (include "rusd.fullname" . | len) $nameLimit }}
  {{- fail (printf "the name %s has more than %d characters: set fullnameOverride" (include "rusd.fullname" .) $nameLimit) }}
{{- end }}
{{- $replicas := int .Values.replicaCount }}
{{- if eq $replicas 2 }}
  {{- fail "replicaCount cannot be 2: every restart would take the quorum down" }}
{{- end }}
{{- if and (gt $replicas 1) (not .Values.readinessProbe.enabled) (not .Values.customReadinessProbe) }}
  {{- fail "readinessProbe.enabled cannot be false with several members: an upgrade would restart them all at once" }}
{{- end }}

{{- range $side := list "client" "peer" }}
  {{- $tls := get $.Values.auth $side }}
  {{- if and $tls.enableAuthentication (or (not $tls.secureTransport) $tls.useAutoTLS) }}
    {{- fail (printf "auth.%s.enableAuthentication needs secureTransport with a CA's certificates" $side) }}
  {{- end }}
{{- end }}
{{- if not (or (include "rusd.password" . | fromJson) (dig "allowNoneAuthentication" true .Values.auth.rbac)) }}
  {{- fail "auth.rbac.allowNoneAuthentication=false needs auth.rbac.create=true" }}
{{- end }}
{{- if and (include "rusd.tokenKey" . | fromJson).managed (not (regexMatch "^[RP]S" .Values.auth.token.signMethod)) }}
  {{- fail "this auth.token.signMethod needs auth.token.privateKey.existingSecret: the generated key is RSA" }}
{{- end }}

{{- with .Values.startFromSnapshot }}
  {{- if and .enabled (not (and .existingClaim .snapshotFilename)) }}
    {{- fail "startFromSnapshot needs existingClaim and snapshotFilename" }}
  {{- end }}
{{- end }}
{{- $history := .Values.history }}
{{- if .Values.startFromHistory.enabled }}
  {{- if .Values.startFromSnapshot.enabled }}
    {{- fail "startFromHistory and startFromSnapshot exclude each other" }}
  {{- end }}
  {{- if not (or .Values.startFromHistory.s3Url $history.s3Url) }}
    {{- fail "startFromHistory needs a bucket: set history.s3Url or startFromHistory.s3Url" }}
  {{- end }}
  {{- $password := include "rusd.password" . | fromJson }}
  {{- if and $password.managed (not .Values.auth.rbac.rootPassword) (not (include "rusd.live" (list . "Secret" $password.secret) | fromJson)) }}
    {{- fail "startFromHistory needs the recorded cluster's root password: set auth.rbac.existingSecret or auth.rbac.rootPassword, or auth.rbac.create=false if it had none" }}
  {{- end }}
  {{- with .Values.networkPolicy }}
    {{- if and .enabled (not .allowExternalEgress) (not .extraEgress) }}
      {{- fail "startFromHistory needs a way to the bucket: set networkPolicy.extraEgress" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $installsFromIt := and .Values.startFromHistory.enabled .Release.IsInstall (not .Values.startFromHistory.s3Url) }}
{{- if and $history.recipients (not $history.identity.existingSecret) (or (and $history.enabled $history.verify.enabled) $installsFromIt) }}
  {{- fail "reading an encrypted history needs history.identity.existingSecret" }}
{{- end }}
{{- with .Values.recovery.survivor }}
  {{- if not (and $.Values.persistence.enabled (has . (include "rusd.members" $ | splitList ","))) }}
    {{- fail (printf "recovery.survivor must be one of %s, with a persistent volume" (include "rusd.members" $)) }}
  {{- end }}
{{- end }}

{{- /* The last four are settings of Bitnami's scripts, which rusd would ignore. */}}
{{- $reserved := dict
  "force-new-cluster" "use recovery.survivor"
  "config-file" "it would replace all the chart's flags"
  "root-password" "use auth.rbac"
  "root-password-file" "use auth.rbac"
  "start-from-snapshot" "use startFromSnapshot"
  "disaster-recovery" "use history"
}}
{{- range include "rusd.flags" . | fromYaml | keys }}{{ $_ := set $reserved . "the chart sets it from its values" }}{{ end }}
{{- range $argument := .Values.extraArgs }}
  {{- with get $reserved (regexFind "^-[^=]+" $argument | trimAll "-") }}
    {{- fail (printf "extraArgs cannot have %s: %s" $argument .) }}
  {{- end }}
{{- end }}
{{- range $variable := include "rusd.expand" (list . .Values.extraEnvVars) | fromYamlArray }}
  {{- with get $reserved (regexFind "^ETCD_.*" $variable.name | trimPrefix "ETCD_" | lower | replace "_" "-") }}
    {{- fail (printf "extraEnvVars cannot have %s: %s" $variable.name .) }}
  {{- end }}
{{- end }}
