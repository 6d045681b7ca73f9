{{/*
Bitnami's chart brings the library `common`, with which parent charts compute its objects' names. These stand in for it.

Definitions are global, and of two Helm takes the one whose path has fewer directories. This file lies deep so that it
does not replace the real library, if the parent or another dependency has that.
*/}}

{{- define "common.names.name" }}{{ include "rusd.dnsLabel" (include "rusd.name" .) }}{{ end }}
{{- define "common.names.fullname" }}{{ include "rusd.dnsLabel" (include "rusd.fullname" .) }}{{ end }}
{{- define "common.names.namespace" }}{{ include "rusd.namespace" . }}{{ end }}

{{- define "rusd.dnsLabel" }}{{ regexFind "^.{0,62}[^-]" . }}{{ end }}
