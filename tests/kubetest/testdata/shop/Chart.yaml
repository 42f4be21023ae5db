apiVersion: v2
name: shop
description: An application whose clients list the Pods of its dependency etcd, as those of Milvus do.
version: 1.0.0
dependencies:
  - {name: etcd, version: 1.0.0, condition: etcd.enabled}
