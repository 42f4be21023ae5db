# Accepts every field of the spec of a QuorateCluster; `kubectl explain quoratecluster.spec` describes them.
# values.schema.json is generated from the CRD, so Helm rejects unknown fields.

# Global values of a parent chart. For the `condition` of a dependency, the value `enabled` is accepted too.
global:
  # Replaces the registry of image.repository; without that, the image is REGISTRY/quorate/quorate.
  imageRegistry: ""
  # Secrets for pulling images, as names or as {name: NAME}.
  imagePullSecrets: []

# Secrets in the release's namespace, as names or as {name: NAME}. They are added to global.imagePullSecrets and
# image.pullSecrets.
imagePullSecrets: []

# Name of the cluster. Defaults to the release name.
name: ""

# Labels of the QuorateCluster, and of the objects for its backups.
labels: {}
# Annotations of the QuorateCluster.
annotations: {}

# Voting members: 1, 3, 5 or 7; 0 hibernates.
replicas: 3

# Version of Quorate. Defaults to the chart's appVersion; an upgrade of the chart then upgrades the members, unless
# image.tag or image.digest still selects the old image.
version: ""

storage:
  size: 8Gi
  # Whether a volume is kept when its member is removed or the cluster is deleted: Retain or Delete.
  retention: Retain

# TLS for the connections of clients and members. Clients use the certificate in the Secret NAME-client.
tls:
  enabled: false

# Users, roles and authentication; it requires TLS. See docs/kubernetes/managed-users.md.
auth:
  enabled: false

# Allows only the members to connect to the port on which they replicate, 2380. The network plugin must support NetworkPolicies.
networkPolicy:
  enabled: true
  # Clients that may connect to the ports for clients and metrics, as a list of NetworkPolicyPeers. By default those that your own NetworkPolicies allow, or without such policies the Pods of the namespace; see docs/kubernetes/networking.md.
  # clients: []

# A QuorateBackupSchedule with the name of the cluster. Accepts every field of its spec but clusterName, such as store,
# retention and archive.
backup:
  # Create the schedule. It needs a store, or claim.create.
  enabled: false
  # Times of the backups, as five fields of cron.
  schedule: "0 3 * * *"
  # A volume as the store, named NAME-backups unless store.volume.claimName is set.
  claim:
    # Create its claim. Neither `helm uninstall` nor Argo CD or Flux deletes it.
    create: false
    # Size of the claim.
    size: 20Gi
    # StorageClass of the claim. Defaults to the default class.
    className: ""
    # With ReadWriteOnce, the Pods of the backups run on one node, unless backup.podTemplate.affinity is set.
    accessMode: ReadWriteOnce

# Blocks the deletion of the cluster, and so `helm uninstall`, until this is false.
deletionProtection: false
