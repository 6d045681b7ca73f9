{{- /* Compares the values with what is running, and rejects changes that would break it. Renders nothing. */}}
{{- include "rusd.restoreDefaults" . -}}
{{- $name := include "rusd.fullname" . }}
{{- $set := include "rusd.live" (list . "StatefulSet" $name) | fromJson }}
{{- $pod := include "rusd.livePods" . | fromJsonArray | first | default dict }}

{{- range dig "spec" "containers" list $pod }}
{{- if eq .name "etcd" }}
  {{- $url := include "rusd.memberUrl" (list $ "peer" "$(MY_POD_NAME)") }}
  {{- if not (contains (print $url `"`) (toJson .)) }}
    {{- fail (printf "the peer URLs would change to %s, and the members would lose each other. Keep auth.peer.secureTransport, containerPorts.peer and clusterDomain" $url) }}
  {{- end }}
  {{- if contains "prestop.sh" (toJson .lifecycle) }}
    {{- fail "the running members leave the cluster when they stop. First upgrade with Bitnami's chart and removeMemberOnContainerTermination=false" }}
  {{- end }}
  {{- /* Even patch releases apply some transactions differently, and the stores of a mixed cluster could diverge. */}}
  {{- if not (include "rusd.runsRusd" $pod) }}
    {{- $tagged := regexFind `:v?3\.\d+(\.\d+)?` .image | trimAll ":v" }}
    {{- $wanted := toString $.Values.etcdVersion }}
    {{- $exact := `^3\.\d+\.\d+$` }}
    {{- if regexMatch `^3\.[0-4]\b` $tagged }}
      {{- fail (printf "the release runs etcd %s, which rusd cannot emulate. First upgrade it to etcd 3.5" $tagged) }}
    {{- else if and (regexMatch $exact $tagged) (ne $tagged $wanted) }}
      {{- fail (printf "the release runs etcd %s: take it over with etcdVersion=%s" $tagged $tagged) }}
    {{- else if not (and (regexMatch $exact $wanted) (hasPrefix $tagged $wanted)) }}
      {{- fail (printf "the image %s names no exact release. Set etcdVersion to the one that `kubectl exec %s-0 -- etcd --version` prints" .image $name) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* Helm would change the Services before Kubernetes rejects the StatefulSet. */}}
{{- $selector := include "rusd.selector" (list . "etcd") }}
{{- $differs := and $set (or (ne (toJson $set.spec.selector.matchLabels) $selector) (ne $set.spec.podManagementPolicy "Parallel")) }}
{{- if or $differs (and $pod (ne (dig "metadata" "labels" "app.kubernetes.io/component" "" $pod) "etcd")) }}
  {{- fail (printf "the StatefulSet's selector and podManagementPolicy cannot be changed. Give its pods the labels %s, and run `kubectl delete statefulset %s --cascade=orphan`" $selector $name) }}
{{- end }}

{{- with (include "rusd.live" (list . "ConfigMap" (print $name "-seeds")) | fromJson).data }}
  {{- $previous := . }}
  {{- $shrinks := lt (int $.Values.replicaCount) (splitList "," .SEEDS | len) }}
  {{- if and $shrinks (not $.Values.preUpgradeJob.enabled) }}
    {{- fail "a lower replicaCount needs preUpgradeJob.enabled=true, which removes the surplus members" }}
  {{- end }}
  {{- $surplus := printf "data-%s-%d" $name (int $.Values.replicaCount) }}
  {{- if and $shrinks (not $pod) (include "rusd.live" (list $ "PersistentVolumeClaim" $surplus) | fromJson) }}
    {{- fail "no member runs that could remove the surplus ones, so keep replicaCount. If the cluster has never served, delete its volume claims instead" }}
  {{- end }}
  {{- $recovered := and .SURVIVOR (not $.Values.recovery.survivor) }}
  {{- range include "rusd.members" $ | splitList "," }}
    {{- $hasVolume := include "rusd.live" (list $ "PersistentVolumeClaim" (print "data-" .)) | fromJson }}
    {{- if and $hasVolume $recovered (ne . $previous.SURVIVOR) }}
      {{- fail (printf "the volume of %s may hold the cluster from before the recovery. Run `kubectl delete pvc data-%s`" . .) }}
    {{- end }}
    {{- if and $hasVolume $.Values.preUpgradeJob.enabled (not (contains (print . "=") $previous.SEEDS)) }}
      {{- fail (printf "%s has a volume from before, and a removed member cannot return. Run `kubectl delete pvc data-%s`. If it is still a member, or the volume is empty, set preUpgradeJob.enabled=false once" . .) }}
    {{- end }}
  {{- end }}
{{- end }}
