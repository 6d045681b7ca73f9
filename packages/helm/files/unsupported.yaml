# Values of Bitnami's etcd chart that are an error when set, and what to do instead.
args: use extraArgs
command: use extraArgs
configuration: use extraArgs
existingConfigmap: use extraArgs
configFileConfigMap: use extraArgs
envVarsConfigMap: use extraEnvVarsCM
statefulset: use replicaCount and updateStrategy
securityContext: use podSecurityContext and containerSecurityContext
auth.client.useAutoTLS: a joining member must verify the server that gets root's password. Use auth.client.existingSecret or auth.certManager
diagnosticMode.enabled: the image has no shell. Use `kubectl debug`
lifecycleHooks: the image has no shell, and a leader hands over by itself when it stops
disasterRecovery.enabled: use history.enabled for backups, and startFromHistory to restore one. Nothing is restored automatically
extraVolumeClaimTemplates: a member keeps all its data on one volume
volumePermissions.enabled: use podSecurityContext.fsGroup, or initContainers with an image that has chown
podAffinityPreset: use affinity
preUpgradeJob.nodeAffinityPreset.type: use preUpgradeJob.affinity
metrics.podMonitor.tlsConfig: the metrics port has no TLS
metrics.serviceMonitor.enabled: use metrics.podMonitor
