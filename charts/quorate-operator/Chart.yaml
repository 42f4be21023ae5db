apiVersion: v2
name: quorate-operator
description: Manages QuorateCluster objects, replicated key-value stores that speak etcd v3, without risking their quorum.
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.33.0-0"
keywords: [etcd, quorate, operator, key-value]
