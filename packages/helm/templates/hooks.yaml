{{- include "rusd.restoreDefaults" . -}}
{{- if not .Values.recovery.survivor }}
{{- $members := include "rusd.members" . }}
{{- $shrink := list "shrink" "--keep" $members }}
{{- $after := list }}
{{- $pods := include "rusd.livePods" . | fromJsonArray }}
{{- /* An upgrade that finds no members installs them. A later rollback to its revision still needs the Jobs. */}}
{{- $installs := and .Release.IsUpgrade (empty $pods) }}
{{- $events := $installs | ternary "post-rollback" "post-upgrade,post-rollback" }}

{{- if .Values.preUpgradeJob.enabled }}
{{- /* With parallel pods, Kubernetes restarts the highest one even while another is down. */}}
{{- $ready := list "ready" "--members" $members }}
{{- $mayRunEtcd := empty $pods }}
{{- range $pods }}{{ if not (include "rusd.runsRusd" .) }}{{ $mayRunEtcd = true }}{{ end }}{{ end }}
{{- if $mayRunEtcd }}
{{- $ready = concat $ready (list "--etcd-release" (toString .Values.etcdVersion | default "none")) }}
{{- end }}
{{- $before := $installs | ternary "pre-rollback" "pre-upgrade,pre-rollback" }}
{{- include "rusd.job" (dict "root" . "suffix" "-check" "events" $before "commands" (list $ready $shrink) "credentials" (list "client")) }}
{{- /* An empty surplus pod may join again before it is deleted. */}}
{{- $after = append $after $shrink }}
{{- end }}

{{- if include "rusd.password" . | fromJson }}
{{- $after = append $after (list "enable-auth" "--root-password-file" "/etc/rusd/password") }}
{{- /* An empty cluster is founded with authentication. Older data may be without it. */}}
{{- $claim := include "rusd.live" (list . "PersistentVolumeClaim" (printf "data-%s-0" (include "rusd.fullname" .))) | fromJson }}
{{- if or $claim .Values.startFromSnapshot.enabled }}{{ $events = "post-install,post-upgrade,post-rollback" }}{{ end }}
{{- end }}

{{- if $after }}
{{- include "rusd.job" (dict "root" . "suffix" "-finish" "events" $events "commands" $after "credentials" (list "client" "password")) }}
{{- end }}
{{- end }}
