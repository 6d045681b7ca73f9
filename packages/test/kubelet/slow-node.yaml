# Values for a node on which all members share one emulated CPU.
extraArgs: [--heartbeat-interval=1000, --election-timeout=5000, --bcrypt-cost=4]
resources: {requests: {cpu: 150m, memory: 256Mi}, limits: {memory: 1Gi}}
# Each write logs in, and an RSA signature takes about a second.
auth: {token: {type: simple}}
minReadySeconds: 0
readinessProbe: {timeoutSeconds: 15}
preUpgradeJob:
  timeout: 4m
  # A scenario keeps a member down by cordoning the node.
  tolerations: [{key: node.kubernetes.io/unschedulable, operator: Exists}]
