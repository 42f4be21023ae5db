// Replaces etcd's server in Kubernetes' tests, which use only its package `embed`.
module go.etcd.io/etcd/server/v3

go 1.27.0
