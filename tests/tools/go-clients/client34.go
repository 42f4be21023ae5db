//go:build client34

package main

// Before 3.5, the client had another import path.
import "go.etcd.io/etcd/clientv3"

type config = clientv3.Config

var (
	connect = clientv3.New
	withRev = clientv3.WithRev
)
