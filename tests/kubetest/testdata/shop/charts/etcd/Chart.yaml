apiVersion: v2
name: etcd
description: The objects and switches of Bitnami's chart that matter for a move. The test runs the processes.
version: 1.0.0
