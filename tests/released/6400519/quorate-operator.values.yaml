# The defaults need no change. values.schema.json lists the allowed values.

# As a dependency of another chart: `enabled` is accepted for its `condition`.
global:
  # Replaces the registry of image.repository and memberImage.repository.
  imageRegistry: ""
  imagePullSecrets: []

# Secrets in the release's namespace, as names or as {name: NAME}. They are added to global.imagePullSecrets and
# image.pullSecrets.
imagePullSecrets: []

# Image of the operator. The tag defaults to the chart's appVersion.
image:
  repository: ghcr.io/quorate/quorate-operator
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets of the release's namespace.
  pullSecrets: []

# Image of the members, unless a cluster sets spec.image.repository. Its tag is the cluster's spec.version.
memberImage:
  repository: ghcr.io/quorate/quorate

# The namespaces whose clusters the operator manages; empty means all. It then has a Role in each, which must exist.
watchNamespaces: []
# The same as a string, with names separated by commas.
watchNamespace: ""

# Only one replica is active; the others wait for its lease, which shortens a failover.
replicas: 1

log:
  # json or text
  format: json
  # error, warn, info, debug or trace
  level: info

# Additional flags of the operator; `quorate-operator --help` lists them.
extraArgs: []

crds:
  # The chart installs and upgrades the CRDs. They stay when it is uninstalled, because deleting a CRD deletes all
  # its objects.
  install: true

rbac:
  # Roles and their bindings.
  create: true
  # A ClusterRole to read nodes and persistent volumes. Without it the operator cannot detect that the node of a
  # volume is gone, and a user has to replace the member.
  clusterReads: true

serviceAccount:
  create: true
  # Defaults to a name derived from the release name.
  name: ""
  annotations: {}

resources:
  requests:
    cpu: 10m
    memory: 32Mi
  limits:
    memory: 256Mi

podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

networkPolicy:
  # Allows incoming connections only to the metrics port. The network plugin must support NetworkPolicies.
  enabled: true

imagePolicy:
  # If not empty, a ValidatingAdmissionPolicy allows only images of these repositories in the Pods that the operator
  # creates. An entry that ends with a slash allows all repositories below it. Include that of the members, and those
  # of containers that a webhook injects.
  allowedRepositories: []

deletionPolicy:
  # A cluster-scoped ValidatingAdmissionPolicy that rejects the deletion of a QuorateCluster with
  # spec.deletionProtection in the watched namespaces. Without it only the operator's finalizer blocks the deletion,
  # and `kubectl delete --cascade=foreground` deletes members, which the operator has to create again.
  enabled: true

metrics:
  service:
    enabled: true
    port: 8080
  # Requires the CRDs of the Prometheus operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    # Labels by which your Prometheus selects its monitors.
    labels: {}
    # Also scrape the members of all clusters.
    members: true
  # Alerts for the members and the operator (docs/monitoring.md). They need the labels that the ServiceMonitors add.
  prometheusRule:
    enabled: false
    # Labels by which your Prometheus selects its rules.
    labels: {}
    # Labels of every alert, for example for its routing.
    alertLabels: {}
    # Names of alerts to leave out.
    disabled: []

# A ConfigMap for Grafana's sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
