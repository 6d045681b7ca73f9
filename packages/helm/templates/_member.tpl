{{/* The spec of a member's pod, and of the recovery pod. */}}
{{- define "rusd.memberPod" -}}
{{ include "rusd.podFields" (list . .Values) }}
{{- include "rusd.fields" (list . (pick .Values "topologySpreadConstraints" "terminationGracePeriodSeconds" "shareProcessNamespace")) }}
{{- if or .Values.initContainers (include "rusd.startsFromHistory" .) }}
initContainers:
  {{- include "rusd.expand" (list . .Values.initContainers) | nindent 2 }}
  {{- if include "rusd.startsFromHistory" . }}
  - {{ include "rusd.bootstrapContainer" . | indent 4 | trim }}
  {{- end }}
{{- end }}
serviceAccountName: {{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "rusd.fullname" .) "default") }}
affinity: {{- include "rusd.expand" (list . .Values.affinity) | default (include "rusd.affinityPresets" .) | nindent 2 }}
containers:
  - {{ include "rusd.memberContainer" . | indent 4 | trim }}
  {{- include "rusd.expand" (list . .Values.sidecars) | nindent 2 }}
volumes:
  {{- include "rusd.credentialsVolume" (list . .Values "client" "peer" "password" "tokenKey") | nindent 2 }}
  - {name: {{ include "rusd.volumeName" (list . "tmp") }}, emptyDir: {}}
  {{- if .Values.recovery.survivor }}
  - name: data
    persistentVolumeClaim: {claimName: data-{{ .Values.recovery.survivor }}}
  {{- else if not .Values.persistence.enabled }}
  - {name: data, emptyDir: {}}
  {{- end }}
  {{- if .Values.startFromSnapshot.enabled }}
  - name: {{ include "rusd.volumeName" (list . "snapshot") }}
    persistentVolumeClaim: {claimName: {{ tpl .Values.startFromSnapshot.existingClaim . | quote }}}
  {{- else if include "rusd.startsFromHistory" . }}
  - {name: {{ include "rusd.volumeName" (list . "snapshot") }}, emptyDir: {}}
  {{- include "rusd.identityVolume" (list . .Values) | nindent 2 }}
  {{- end }}
  {{- if .Values.prefixQuota.rules }}
  - name: {{ include "rusd.volumeName" (list . "prefix-quotas") }}
    configMap: {name: {{ include "rusd.fullname" . }}-prefix-quotas}
  {{- end }}
  {{- range include "rusd.expand" (list . .Values.extraVolumes) | fromYamlArray }}
  {{- /* A StatefulSet replaces such a volume with the claim, but Kubernetes would reject the recovery pod. */}}
  {{- if ne .name "data" }}
  - {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}

{{- define "rusd.memberContainer" -}}
name: etcd
{{ include "rusd.containerFields" (list . .Values) }}
args:
  {{- range $flag, $value := include "rusd.flags" . | fromYaml }}
  - {{ printf "--%s=%v" $flag $value | quote }}
  {{- end }}
  {{- include "rusd.extraArgs" . | nindent 2 }}
env:
  - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: MY_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  {{- if .Values.recovery.survivor }}
  {{- /* On an empty volume this fails, where "new" would found an empty cluster. A flag would conflict with envFrom. */}}
  - {name: ETCD_INITIAL_CLUSTER_STATE, value: existing}
  {{- end }}
  {{- include "rusd.extraEnvVars" . | nindent 2 }}
envFrom:
  {{- include "rusd.seedsEnv" . | nindent 2 }}
  {{- with .Values.extraEnvVarsCM }}
  - configMapRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
  {{- with .Values.extraEnvVarsSecret }}
  - secretRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
ports:
  {{- range list "client" "peer" "metrics" }}
  - {name: {{ . }}, containerPort: {{ get $.Values.containerPorts . }}, protocol: TCP}
  {{- end }}
{{- include "rusd.probes" . }}
resources: {{- include "rusd.expand" (list . .Values.resources) | default (include "rusd.resourcesPreset" .) | nindent 2 }}
volumeMounts:
  - {name: data, mountPath: /var/lib/etcd}
  - {name: {{ include "rusd.volumeName" (list . "credentials") }}, mountPath: /etc/rusd, readOnly: true}
  {{- if not (include "rusd.isMounted" (list . "/var/tmp")) }}
  - {name: {{ include "rusd.volumeName" (list . "tmp") }}, mountPath: /var/tmp}
  {{- end }}
  {{- if or .Values.startFromSnapshot.enabled (include "rusd.startsFromHistory" .) }}
  - {name: {{ include "rusd.volumeName" (list . "snapshot") }}, mountPath: /snapshot, readOnly: true}
  {{- end }}
  {{- if .Values.prefixQuota.rules }}
  - {name: {{ include "rusd.volumeName" (list . "prefix-quotas") }}, mountPath: /etc/rusd-prefix-quotas, readOnly: true}
  {{- end }}
  {{- include "rusd.expand" (list . .Values.extraVolumeMounts) | nindent 2 }}
{{- end }}

{{/* They use the metrics port, because a kubelet has no client certificate. */}}
{{- define "rusd.probes" -}}
{{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
{{- $custom := get $.Values (print "custom" (title $probe)) }}
{{- $timing := get $.Values $probe }}
{{- if $custom }}
{{ $probe }}: {{- include "rusd.expand" (list $ $custom) | nindent 2 }}
{{- else if $timing.enabled }}
{{ $probe }}: {{ set (omit $timing "enabled") "httpGet" (dict "path" $path "port" "metrics") | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* No CPU limit: a throttled leader misses heartbeats. */}}
{{- define "rusd.resourcesPreset" -}}
{{- $mebibytes := dict "nano" 256 "micro" 512 "small" 1024 "medium" 2048 "large" 4096 "xlarge" 8192 "2xlarge" 16384 }}
{{- with get $mebibytes .Values.resourcesPreset -}}
requests: {cpu: 100m, memory: {{ div . 2 }}Mi}
limits: {memory: {{ . }}Mi}
{{- else }}{}
{{- end }}
{{- end }}

{{- define "rusd.affinityPresets" -}}
{{- $members := dict "matchLabels" (include "rusd.selector" (list . "etcd") | fromJson) }}
{{- $sameNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members | toJson }}
{{- with .Values.podAntiAffinityPreset -}}
podAntiAffinity:
  {{- if eq . "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution: [{{ $sameNode }}]
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ $sameNode }}}]
  {{- end }}
{{- end }}
{{- $preset := .Values.nodeAffinityPreset }}
{{- $nodes := dict "matchExpressions" (list (dict "key" $preset.key "operator" "In" "values" $preset.values)) | toJson }}
{{- with $preset.type }}
nodeAffinity:
  {{- if eq . "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{{ $nodes }}]}
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {{ $nodes }}}]
  {{- end }}
{{- end }}
{{- end }}
