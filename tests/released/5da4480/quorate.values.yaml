# All of the cluster's spec may stand here, as `kubectl explain quoratecluster.spec` says it.
# values.schema.json is made of the kind, so a wrong word is refused before it reaches the API server.

# Name of the cluster. Without it, the release's.
name: ""

# Labels and annotations of the QuorateCluster.
labels: {}
annotations: {}

# Voting members: 1, 3, 5 or 7; 0 hibernates.
replicas: 3

# Version of Quorate. Without it, the chart's appVersion. An upgrade of the chart then upgrades the members.
version: ""

storage:
  size: 8Gi
  # Retain or Delete
  retention: Retain

# Holds a deletion of the cluster, and so `helm uninstall`, until this is false.
deletionProtection: false
