# See docs/guides/containers.md.

# At least 3. Before lowering it, remove the nodes from the cluster.
replicas: 3

image:
  # Required: where you have pushed the image built from deploy/Dockerfile.
  repository: ""
  # Default: the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# One of the two is required.
auth:
  # Quote it unless it is a plain number: YAML reads 0123 as 83, and 1.50 as 1.5.
  password: ""
  # A Secret with the key `password`.
  existingSecret: ""

tls:
  # A Secret with ca.crt, tls.crt and tls.key, for clients and peers. Empty: clients use no TLS, and
  # peers a generated certificate, unless config.peer.insecure is true.
  # Set it if you render the chart without a cluster, as `helm template` and Argo CD do.
  existingSecret: ""

# Only the pods of this release may reach the peer ports.
networkPolicy: true

# Any setting of rafterd, by section and key. $(POD_NAME) is replaced in values.
config:
  node:
    maxmemory: 50%

# A pod runs one shard for each CPU of its limit, or else of its host, but at most one per 256Mi.
resources:
  limits:
    cpu: 2
    memory: 4Gi

storage:
  size: 20Gi
  className: ""

# Where a pod learns its zone, unless config.node.zone is set.
#   podLabel: from its label topology.kubernetes.io/zone, which Kubernetes 1.35 and later set.
#   nodeLabel: from that label of its machine, on any version. Adds a ClusterRole that reads nodes.
#   none: pods have no zone.
zoneFrom: podLabel

# ClientIP keeps all connections of a client pod at one node, which CLIENT UNBLOCK and
# TRACKING REDIRECT need. None spreads them.
sessionAffinity: ClientIP

# required: at most one pod on a machine. preferred: pods may share one, as in a test cluster.
antiAffinity: required
nodeSelector: {}
tolerations: []
# Empty: pods are spread over the zones, if the scheduler can.
topologySpreadConstraints: []
podAnnotations: {}
clusterDomain: cluster.local

# A deleted pod keeps running for up to this long while a quorum depends on it. 0: it stops at once.
quorumWaitSeconds: 3600

# After a change of the image, you can go back until you run `rafter-cli upgrade finalize`.
holdUpgrade: false

# Pods idle instead of running rafterd, for commands such as `rafterd recover`.
maintenance: false

backup:
  enabled: false
  schedule: 0 3 * * *
  keep: 7
  # One of the two: a folder such as s3://backups/rafter, or a PersistentVolumeClaim.
  s3: ""
  existingClaim: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID.
  envSecret: ""
  resources: {}

# Continuous archiving, for point-in-time restore.
archive:
  enabled: false
  # One writes, and the others stand by. More than one needs S3 or a shared volume.
  replicas: 1
  everySeconds: 10
  # Days of restore points.
  keep: 7
  # As for backups.
  s3: ""
  existingClaim: ""
  envSecret: ""
  resources: {}

# Restores the newest backup or restore point in a pod of its own, and records the result.
drill:
  enabled: false
  schedule: 0 5 * * 0
  # backup or archive.
  source: backup
  # The drill fails if that is older.
  ageMaxSeconds: 93600
  # It needs memory for the largest group. Default: the resources of a server.
  resources: {}

# The ServiceAccount of backups, archivers and drills, for access to S3 without keys.
storageAccount:
  # Creates one with these, such as eks.amazonaws.com/role-arn.
  annotations: {}
  # Or the name of one that exists.
  existing: ""

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects it.
  labels: {}
