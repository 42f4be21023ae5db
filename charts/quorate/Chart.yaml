apiVersion: v2
name: quorate
description: One QuorateCluster, a replicated key-value store that speaks etcd v3. Requires the chart quorate-operator.
type: application
version: 0.3.0
appVersion: 0.3.0
keywords: [etcd, quorate, key-value]
