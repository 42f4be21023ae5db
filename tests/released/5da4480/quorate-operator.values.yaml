# All of it works as it is. values.schema.json says what each value may be.

# Image of the operator. Without a tag, the chart's appVersion.
image:
  repository: ghcr.io/quorate/quorate-operator
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets of the release's namespace.
  pullSecrets: []

# Image of members of clusters that name none in spec.image.repository. Its tag is the cluster's spec.version.
memberImage:
  repository: ghcr.io/quorate/quorate

# The one namespace that the operator looks after; empty means all. With one, its rights are a Role there.
watchNamespace: ""

# More than one only shortens the time until another takes over: one acts, the others wait for its lease.
replicas: 1

log:
  # json or text
  format: json
  # error, warn, info, debug or trace
  level: info

# Further flags of the operator; `quorate-operator --help` lists them.
extraArgs: []

crds:
  # The kinds are installed and upgraded with the chart, and stay when it is uninstalled: removing a kind removes
  # every cluster of it.
  install: true

rbac:
  # Roles and their bindings.
  create: true
  # Reading nodes and persistent volumes, which takes a ClusterRole. Without it the operator does not know whether
  # the node of a volume is gone, and waits for a person.
  clusterReads: true

serviceAccount:
  create: true
  # Without a name, the release's.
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
  # Lets others reach the operator at its metrics only, where the network enforces policies.
  enabled: true

deletionPolicy:
  # Has the API server refuse to delete a QuorateCluster with spec.deletionProtection, in watchNamespace or everywhere:
  # a ValidatingAdmissionPolicy and its binding, which are in no namespace. Without it the operator alone holds the
  # deletion, and `kubectl delete --cascade=foreground` takes members that the operator has to make again.
  enabled: true

metrics:
  service:
    enabled: true
    port: 8080
  # For the Prometheus operator, whose kinds must be there.
  serviceMonitor:
    enabled: false
    interval: 30s
    # Labels by which your Prometheus chooses its monitors.
    labels: {}
    # Also the members of all clusters.
    members: true

# A ConfigMap for Grafana's sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
