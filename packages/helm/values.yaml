# docs/operations/helm.md is the manual. Where Bitnami's etcd chart has the same setting, it has the same name.
# Labels, annotations, names of existing objects and pieces of Kubernetes manifests may contain templates.

# 1, or 3 to 9.
replicaCount: 3
# "create" founds a cluster when every volume is empty. "join" never does.
selfJoin: create
# The etcd release to emulate, such as "3.6" or "3.5.21". Default: the image's, which is 3.5 for the default tag.
etcdVersion: ""
# "periodic" or "revision", and a duration or a number of revisions. Default: no automatic compaction.
autoCompactionMode: ""
autoCompactionRetention: ""
# Refuses the prefix that fills the store, instead of all writes. See docs/prefix-quotas.md.
prefixQuota:
  auto: false
  # Such as {prefix: /tenants/, each-child: true, bytes: 500Mi, keys: 100000, action: warn}.
  rules: []
logLevel: ""
initialClusterToken: ""
# Such as --quota-backend-bytes=8589934592.
extraArgs: []
extraEnvVars: []
# Names of a ConfigMap and a Secret with more variables.
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

image:
  registry: ""
  repository: rusd
  # Default: the chart's appVersion.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

auth:
  rbac:
    # Enables authentication. Root's password is from existingSecret, or rootPassword, or generated.
    create: true
    rootPassword: ""
    existingSecret: ""
    # Default: etcd-root-password.
    existingSecretPasswordKey: ""
  token:
    enabled: true
    # "jwt" or "simple".
    type: jwt
    signMethod: RS256
    ttl: 10m
    privateKey:
      # Default: a generated RSA key.
      existingSecret: ""
      filename: jwt-token.pem
  client:
    secureTransport: false
    # Requires client certificates. As in etcd, so does setting caFilename.
    enableAuthentication: false
    existingSecret: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    # Default: ca.crt.
    caFilename: ""
  peer:
    secureTransport: false
    enableAuthentication: false
    # Self-signed certificates, which encrypt but do not authenticate.
    useAutoTLS: false
    existingSecret: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""
  # Issues the certificates for which there is no existingSecret. The issuer must provide ca.crt.
  certManager:
    # Such as {name: my-ca, kind: ClusterIssuer}.
    issuerRef: {}
    # Default: issuerRef. With one CA for both, a client's certificate may be accepted on the peer port.
    peerIssuerRef: {}
    extraDnsNames: []

persistence:
  # Without it, a member loses its data with its pod.
  enabled: true
  # "-" means no class.
  storageClass: ""
  size: 8Gi
  accessModes: [ReadWriteOnce]
  selector: {}
  labels: {}
  annotations: {}

# Founds the cluster from an etcd snapshot on a volume, which every member mounts.
startFromSnapshot:
  enabled: false
  existingClaim: ""
  snapshotFilename: ""

# Founds the cluster from a history in a bucket. Only `helm install` does, and only if every volume is empty. While this
# is enabled, selfJoin counts as "join".
startFromHistory:
  enabled: false
  # Default: history.s3Url and history.extraEnvVarsSecret.
  s3Url: ""
  extraEnvVarsSecret: ""
  # Or a revision, or a time in UTC such as "2026-12-20 03:12:05".
  at: latest
  # For `rusd history save`, such as --branch=1.
  extraArgs: []
  # How long a Job waits for the restored cluster.
  timeout: 30m

recovery:
  # A pod's name. Stops all members and makes a cluster of one out of that pod's volume. Read the manual first.
  survivor: ""

# Runs `rusd history record`.
history:
  enabled: false
  # s3://BUCKET/PATH. Default: a volume.
  s3Url: ""
  persistence:
    existingClaim: ""
    storageClass: ""
    size: 20Gi
  keep: 7d
  # Public keys from age-keygen. With any, the history is encrypted.
  recipients: []
  # The private keys, for verify and startFromHistory. The recorder never gets them.
  identity:
    existingSecret: ""
    key: identity.txt
  # A CronJob that runs `rusd history verify`.
  verify:
    enabled: false
    schedule: 17 */6 * * *
  extraArgs: []
  # For the AWS_* variables, or a web identity.
  extraEnvVars: []
  extraEnvVarsSecret: ""
  serviceAccountName: ""
  podLabels: {}
  podAnnotations: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 1Gi}

# The Jobs that check the members' health before an upgrade, and remove surplus members.
preUpgradeJob:
  enabled: true
  timeout: 2m
  annotations: {}
  podLabels: {}
  podAnnotations: {}
  affinity: {}
  # Default: the members'.
  nodeSelector: {}
  tolerations: []
  podSecurityContext: {}
  containerSecurityContext: {}
  resources:
    requests: {cpu: 50m, memory: 32Mi}
    limits: {memory: 256Mi}

metrics:
  # Opens the metrics port in the NetworkPolicy, lets the recorder serve its metrics, and annotates the pods.
  # The three objects below need it.
  enabled: false
  podAnnotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: "{{ .Values.containerPorts.metrics }}"
  podMonitor:
    enabled: false
    namespace: ""
    additionalLabels: {}
    interval: 30s
    scrapeTimeout: ""
    relabelings: []
  prometheusRule:
    enabled: false
    namespace: ""
    additionalLabels: {}
    # In addition to rusd's alerts.
    rules: []
  # A ConfigMap for Grafana's sidecar.
  dashboard:
    enabled: false
    namespace: ""
    additionalLabels: {grafana_dashboard: "1"}

# Only members reach the peer port.
networkPolicy:
  enabled: true
  # If false, clients need the label FULLNAME-client=true, or must match the two selectors below.
  allowExternal: true
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}
  # If false, members reach only DNS and each other.
  allowExternalEgress: true
  extraIngress: []
  extraEgress: []

service:
  enabled: true
  type: ClusterIP
  ports: {client: 2379}
  nodePorts: {client: ""}
  clientPortNameOverride: ""
  peerPortNameOverride: ""
  extraPorts: []
  clusterIP: ""
  externalIPs: []
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  sessionAffinity: ""
  sessionAffinityConfig: {}
  annotations: {}
  headless: {annotations: {}}
containerPorts: {client: 2379, peer: 2380, metrics: 9090}
clusterDomain: cluster.local

# The memory limit: nano (256Mi), micro, small (1Gi), medium, large, xlarge or 2xlarge (16Gi), or none.
# rusd reads it from its control group, and uses half for caches, requests and responses.
resourcesPreset: small
# Replaces the preset.
resources: {}

pdb:
  create: true
  # Default: maxUnavailable is 1.
  minAvailable: ""
  maxUnavailable: ""
updateStrategy: {type: RollingUpdate}
# The pause between two restarts of a rolling update, in which clients reconnect.
minReadySeconds: 10

# The startup probe allows half an hour, for converting a large store of etcd's.
startupProbe: {enabled: true, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 360}
livenessProbe: {enabled: true, periodSeconds: 20, timeoutSeconds: 10, failureThreshold: 6}
readinessProbe: {enabled: true, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3}
customStartupProbe: {}
customLivenessProbe: {}
customReadinessProbe: {}

podSecurityContext:
  enabled: true
  fsGroup: 1001
  # The chart uses Always where the files may be another user's.
  fsGroupChangePolicy: OnRootMismatch
# If it is disabled, the user is still 1001, unless podSecurityContext or OpenShift chooses one.
containerSecurityContext:
  enabled: true
  runAsNonRoot: true
  runAsUser: 1001
  runAsGroup: 1001
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
# It is given no permissions.
serviceAccount:
  create: true
  name: ""
  labels: {}
  annotations: {}
automountServiceAccountToken: false

# "soft" prefers a node for each member, and "hard" requires it.
podAntiAffinityPreset: soft
nodeAffinityPreset: {type: "", key: "", values: []}
# Replaces both presets.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
hostAliases: []
terminationGracePeriodSeconds: ""

initContainers: []
sidecars: []
extraVolumes: []
extraVolumeMounts: []
extraDeploy: []

# Objects are named RELEASE-etcd, or RELEASE if that contains "etcd".
nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}

global:
  imageRegistry: ""
  imagePullSecrets: []
  defaultStorageClass: ""
  compatibility:
    openshift:
      # Leaves user and group IDs to OpenShift: "auto", "force" or "disabled".
      adaptSecurityContext: auto
