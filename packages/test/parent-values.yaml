# A parent chart's values for Bitnami's chart: current ones, older ones, and some that only the parent reads.
global:
  imageRegistry: mirror.example
  imagePullSecrets: [mirror]
  defaultStorageClass: fast
  security: {allowInsecureImages: true}
etcd:
  enabled: true
  prefix: /parent
  auth:
    rbac: {create: false, rootPassword: ""}
    token: {enabled: false}
    tls: {enabled: false}
  autoCompactionMode: revision
  autoCompactionRetention: 1000000
  extraEnvVars: [{name: OWNER, value: "{{ .Release.Name }}"}]
  persistence: {storageClass: null, accessMode: ReadWriteOnce, size: 1Gi}
  service: {type: LoadBalancer, port: 12379, loadBalancerSourceRanges: [192.0.2.0/24]}
  pdb: {minAvailable: 51%}
  podAntiAffinityPreset: hard
  nodeAffinityPreset: {type: soft, key: disk, values: [ssd]}
  terminationGracePeriodSeconds: 60
  initialClusterState: new
  removeMemberOnContainerTermination: false
  disasterRecovery: {enabled: false}
