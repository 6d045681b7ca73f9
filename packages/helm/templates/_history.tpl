{{/* What the recorder, the verification and a founder from the history have in common. */}}

{{- define "rusd.historyTarget" -}}
{{ .Values.history.s3Url | default "/backup/history" }}
{{- end }}

{{- define "rusd.historyClaim" -}}
{{ tpl .Values.history.persistence.existingClaim . | default (print (include "rusd.fullname" .) "-history") }}
{{- end }}

{{/* Kubernetes appends 11 characters to a CronJob's name too. */}}
{{- define "rusd.verifyName" -}}
{{ include "rusd.fullname" . | trunc 45 | trimSuffix "-" }}-verify
{{- end }}

{{/* (list $ OWN): the volume with the private key, if there is one. Members must start without it. */}}
{{- define "rusd.identityVolume" -}}
{{- $root := first . }}
{{- with $root.Values.history.identity.existingSecret -}}
- name: {{ include "rusd.volumeName" (list $root "identity") }}
  secret:
    secretName: {{ tpl . $root | quote }}
    optional: true
    defaultMode: {{ if (include "rusd.securityContext" (append $ "podSecurityContext") | fromJson).fsGroup }}0440{{ else }}0444{{ end }}
{{- end }}
{{- end }}

{{- define "rusd.identityMount" -}}
{{- if .Values.history.identity.existingSecret -}}
- {name: {{ include "rusd.volumeName" (list . "identity") }}, mountPath: /etc/rusd-identity, readOnly: true}
{{- end }}
{{- end }}

{{- define "rusd.identityFlag" -}}
{{- if .Values.history.identity.existingSecret -}}
- {{ print "--identity=/etc/rusd-identity/" .Values.history.identity.key | quote }}
{{- end }}
{{- end }}

{{/* Not empty if the pod may found the cluster from the history. */}}
{{- define "rusd.startsFromHistory" -}}
{{- if and .Values.startFromHistory.enabled (not .Values.recovery.survivor) }}true{{ end }}
{{- end }}

{{/* Entries of envFrom. The second overrides the first, and exists only during an install: see founding.yaml. */}}
{{- define "rusd.seedsEnv" -}}
- configMapRef: {name: {{ include "rusd.fullname" . }}-seeds}
{{- if include "rusd.startsFromHistory" . }}
- configMapRef: {name: {{ include "rusd.fullname" . }}-founding, optional: true}
{{- end }}
{{- end }}

{{/* The init container. It has the bucket's credentials and the private key, and the member has neither. */}}
{{- define "rusd.bootstrapContainer" -}}
{{- $start := .Values.startFromHistory -}}
name: restore
{{ include "rusd.containerFields" (list . .Values) }}
args:
  - history
  - bootstrap
  - {{ print "--from=" ($start.s3Url | default .Values.history.s3Url) | quote }}
  - {{ print "--at=" (include "rusd.text" $start.at) | quote }}
  - --founder=$(FOUNDER)
  - --name=$(MY_POD_NAME)
  - --data-dir=/var/lib/etcd/data
  {{- include "rusd.identityFlag" . | nindent 2 }}
  {{- include "rusd.expand" (list . $start.extraArgs) | nindent 2 }}
  - /snapshot/history.db
env:
  - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  {{- include "rusd.expand" (list . .Values.history.extraEnvVars) | nindent 2 }}
envFrom:
  {{- include "rusd.seedsEnv" . | nindent 2 }}
  {{- with $start.extraEnvVarsSecret | default .Values.history.extraEnvVarsSecret }}
  - secretRef: {name: {{ tpl . $ | quote }}, optional: true}
  {{- end }}
resources: {{ toJson .Values.history.resources }}
volumeMounts:
  - {name: data, mountPath: /var/lib/etcd, readOnly: true}
  - {name: {{ include "rusd.volumeName" (list . "snapshot") }}, mountPath: /snapshot}
  {{- include "rusd.identityMount" . | nindent 2 }}
{{- end }}
