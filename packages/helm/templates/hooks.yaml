{{- include "rusd.restoreDefaults" . -}}
{{- if not .Values.recovery.survivor }}
{{- $members := include "rusd.members" . }}
{{- $shrink := list "shrink" "--keep" $members }}
{{- $after := list }}
{{- $events := "post-upgrade,post-rollback" }}

{{- if .Values.preUpgradeJob.enabled }}
{{- /* With parallel pods, Kubernetes restarts the highest one even while another is down. */}}
{{- $before := list (list "ready" "--members" $members) $shrink }}
{{- include "rusd.job" (dict "root" . "suffix" "-check" "events" "pre-upgrade,pre-rollback" "commands" $before "credentials" (list "client")) }}
{{- /* An empty surplus pod may join again before it is deleted. */}}
{{- $after = append $after $shrink }}
{{- end }}

{{- if include "rusd.password" . | fromJson }}
{{- $after = append $after (list "enable-auth" "--root-password-file" "/etc/rusd/password") }}
{{- /* An empty cluster is founded with authentication. Older data may be without it. */}}
{{- $claim := include "rusd.live" (list . "PersistentVolumeClaim" (printf "data-%s-0" (include "rusd.fullname" .))) | fromJson }}
{{- if or $claim .Values.startFromSnapshot.enabled }}{{ $events = print "post-install," $events }}{{ end }}
{{- end }}

{{- if $after }}
{{- include "rusd.job" (dict "root" . "suffix" "-finish" "events" $events "commands" $after "credentials" (list "client" "password")) }}
{{- end }}
{{- end }}
