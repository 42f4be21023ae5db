etcd:
  enabled: true
  replicaCount: 3
  autoCompactionMode: revision
  autoCompactionRetention: "1000"
externalEtcd:
  enabled: false
  endpoints: []
