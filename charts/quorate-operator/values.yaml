# The defaults need no change if the nodes have the images of `make images`. values.schema.json lists the allowed values.

# Global values of a parent chart. For the `condition` of a dependency, the value `enabled` is accepted too.
global:
  # Replaces the registry of image.repository and memberImage.repository.
  imageRegistry: ""
  # Secrets for pulling images, as names or as {name: NAME}.
  imagePullSecrets: []

# Secrets in the release's namespace, as names or as {name: NAME}. They are added to global.imagePullSecrets and
# image.pullSecrets.
imagePullSecrets: []

# Image of the operator.
image:
  # The image without a tag. The default is never pulled, so the nodes must have it.
  repository: unpublished.invalid/quorate/quorate-operator
  # Defaults to the chart's appVersion.
  tag: ""
  # When the kubelet pulls the image, if you have named a registry.
  pullPolicy: IfNotPresent
  # Names of Secrets of the release's namespace.
  pullSecrets: []

memberImage:
  # Image of the members, unless a cluster sets spec.image.repository. Its tag is the cluster's spec.version.
  # The default is never pulled, so the nodes must have it.
  repository: unpublished.invalid/quorate/quorate

# The namespaces whose clusters the operator manages; empty means all. It then has a Role in each, which must exist.
watchNamespaces: []
# Like watchNamespaces, but a string with names separated by commas.
watchNamespace: ""

# Only one replica is active. If its node is lost, another one takes its lease and acts within 30 seconds.
replicas: 2

podDisruptionBudget:
  # Drains evict one replica at a time. If no other replica becomes ready, the last one lets a drain continue after a
  # minute. It has to read its node for that, so there is no budget without rbac.create and rbac.clusterReads.
  enabled: true

log:
  # Format of the operator's log: json or text.
  format: json
  # Level of the operator's log: error, warn, info, debug or trace.
  level: info

# Additional flags of the operator; `quorate-operator --help` lists them.
extraArgs: []

crds:
  # The chart installs and upgrades the CRDs. They stay when it is uninstalled, because deleting a CRD deletes all
  # its objects.
  install: true

rbac:
  # Create the operator's roles and their bindings.
  create: true
  # A ClusterRole to read nodes and persistent volumes. Without it the operator cannot detect that the node of a
  # volume is gone, and a user has to replace the member. If this is false, the chart also creates no PriorityClass
  # and no roles for users, which are cluster-scoped too.
  clusterReads: true
  # Create ClusterRoles that add Quorate's kinds to the roles view, edit and admin of Kubernetes. With
  # migration.allowedHosts, edit and admin get only the permission to read.
  aggregate: true

serviceAccount:
  # Create the operator's ServiceAccount.
  create: true
  # Name of the ServiceAccount. Defaults to a name derived from the release name.
  name: ""
  # Annotations of the ServiceAccount.
  annotations: {}

# Requests and limits of the operator's container. A busy node divides its CPU by the requests, and with much less
# than a member's 100m the operator cannot renew its lease there.
resources:
  requests:
    cpu: 200m
    memory: 96Mi
  limits:
    memory: 256Mi

# Additional labels of the operator's Pods.
podLabels: {}
# Additional annotations of the operator's Pods.
podAnnotations: {}
# Node selector of the operator's Pods.
nodeSelector: {}
# Tolerations of the operator's Pods. Unless these cover it, a Pod leaves a node that is not ready or unreachable after
# 20 seconds.
tolerations: []
# Affinity of the operator's Pods. Unless it has podAntiAffinity, the replicas prefer different nodes and zones.
affinity: {}
# An existing priority class for the operator's Pods, in place of that of the chart.
priorityClassName: ""

priorityClass:
  # Create a PriorityClass with the value 1000000 for the operator's Pods, which preempts no other Pod. It requires
  # rbac.create and rbac.clusterReads.
  create: true

networkPolicy:
  # Allows incoming connections only to the metrics port. The network plugin must support NetworkPolicies.
  enabled: true

imagePolicy:
  # If not empty, a ValidatingAdmissionPolicy allows only images of these repositories in the Pods that the operator
  # creates. An entry that ends with a slash allows all repositories below it. Include that of the members, and those
  # of containers that a webhook injects.
  allowedRepositories: []

migration:
  # Hosts of etcd outside a cluster's own namespace to which the operator may connect for spec.migration, such as
  # etcd-*.example.org or 10.1.*. Everyone who may create a cluster can then make it change the members of an etcd there.
  allowedHosts: []
  # DNS domain of the Kubernetes cluster, if it is not cluster.local. Names of Services that end in it belong to their
  # namespace.
  clusterDomain: ""

deletionPolicy:
  # A cluster-scoped ValidatingAdmissionPolicy that rejects the deletion of a QuorateCluster with
  # spec.deletionProtection in the watched namespaces. Without it only the operator's finalizer blocks the deletion,
  # and `kubectl delete --cascade=foreground` deletes members, which the operator has to create again.
  # During a migration, the policy also rejects `--cascade=foreground` and `--cascade=orphan`, which could leave
  # dead voters in the cluster of etcd.
  # A second policy rejects the deletion of the CRDs, and stays with them when the chart is uninstalled.
  enabled: true

metrics:
  service:
    # Create a Service for the operator's metrics.
    enabled: true
    # Port of this Service.
    port: 8080
  serviceMonitor:
    # Create ServiceMonitors. Requires the CRDs of the Prometheus operator.
    enabled: false
    # Time between two scrapes.
    interval: 30s
    # Labels by which your Prometheus selects its monitors.
    labels: {}
    # Also scrape the members of all clusters.
    members: true
  # Alerts for the members and the operator (docs/kubernetes/monitoring.md). They need the labels that the ServiceMonitors add.
  prometheusRule:
    # Create a PrometheusRule with the alerts.
    enabled: false
    # Labels by which your Prometheus selects its rules.
    labels: {}
    # Labels of every alert, for example for its routing.
    alertLabels: {}
    # Names of alerts to leave out.
    disabled: []

dashboard:
  # Create a ConfigMap with the dashboard, for Grafana's sidecar.
  enabled: false
  # Labels by which the sidecar finds the ConfigMap.
  labels:
    grafana_dashboard: "1"
