# Accepts every field of the spec of a QuorateCluster; `kubectl explain quoratecluster.spec` describes them.
# values.schema.json is generated from the CRD, so Helm rejects unknown fields.

# As a dependency of another chart: `enabled` is accepted for its `condition`.
global:
  # Replaces the registry of image.repository; without that, the image is REGISTRY/quorate/quorate.
  imageRegistry: ""
  imagePullSecrets: []

# Secrets in the release's namespace, as names or as {name: NAME}. They are added to global.imagePullSecrets and
# image.pullSecrets.
imagePullSecrets: []

# Name of the cluster. Defaults to the release name.
name: ""

# Labels and annotations of the QuorateCluster.
labels: {}
annotations: {}

# Voting members: 1, 3, 5 or 7; 0 hibernates.
replicas: 3

# Version of Quorate. Defaults to the chart's appVersion; an upgrade of the chart then upgrades the members.
version: ""

storage:
  size: 8Gi
  # Retain or Delete
  retention: Retain

# TLS for the connections of clients and members. Clients use the certificate in the Secret NAME-client.
tls:
  enabled: false

# Users, roles and authentication; it requires TLS. See docs/tls.md.
auth:
  enabled: false

# Allows only the members to connect to the port on which they replicate, 2380. The network plugin must support NetworkPolicies.
networkPolicy:
  enabled: true
  # Clients that may connect to the ports for clients and metrics, as a list of NetworkPolicyPeers. By default all clients, even if other NetworkPolicies restrict them.
  # clients: []

# Blocks the deletion of the cluster, and so `helm uninstall`, until this is false.
deletionProtection: false
