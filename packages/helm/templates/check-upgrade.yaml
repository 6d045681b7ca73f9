{{- /* Compares the values with what is running, and rejects changes that would break it. Renders nothing. */}}
{{- include "rusd.restoreDefaults" . -}}
{{- $name := include "rusd.fullname" . }}
{{- $set := include "rusd.live" (list . "StatefulSet" $name) | fromJson }}
{{- /* A StatefulSet may have been deleted without its pods. */}}
{{- $pod := dig "spec" "template" (include "rusd.live" (list . "Pod" (print $name "-0")) | fromJson) $set }}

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
  {{- $running := regexFind `:v?3\.[5-9]\.\d+` .image | trimAll ":v" }}
  {{- if and $running (not (has "rusd" (.command | default list))) (ne $running (toString $.Values.etcdVersion)) }}
    {{- fail (printf "the release runs etcd %s: take it over with etcdVersion=%s" $running $running) }}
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
