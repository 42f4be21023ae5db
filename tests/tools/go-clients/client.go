//go:build !client34

package main

import clientv3 "go.etcd.io/etcd/client/v3"

type config = clientv3.Config

var (
	connect = clientv3.New
	withRev = clientv3.WithRev
)
