# The major version of Bitnami's chart whose behaviour this one has.
generation: 12
service:
  enabled: true
preUpgradeJob:
  enabled: true
auth:
  rbac:
    rootPassword: ""
