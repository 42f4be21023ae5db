package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

const (
	reports            = "/registry/example.com/reports/"
	listed             = "/bench/size/objects/"
	compactionInterval = 10 * time.Second
	leaseBytes         = 500
)

// cluster has a connection to each member for the Leases, and one for each client of the load.
type cluster struct {
	leases, load []*clientv3.Client
}

func connect(endpoints []string, clients int) *cluster {
	open := func(count int) (all []*clientv3.Client) {
		for number := range count {
			endpoint := endpoints[number%len(endpoints)]
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
			check("connecting to "+endpoint, err)
			check("a read of "+endpoint, within(context.Background(), func(ctx context.Context) error {
				_, err := client.Get(ctx, "health")
				return err
			}))
			all = append(all, client)
		}
		return all
	}
	return &cluster{leases: open(len(endpoints)), load: open(clients)}
}

func (c *cluster) renew(ctx context.Context, lease int) error {
	key := fmt.Sprintf("/registry/leases/kube-node-lease/%d", lease)
	_, err := c.leases[lease%len(c.leases)].Put(ctx, key, randomText(leaseBytes))
	return err
}

func (c *cluster) write(ctx context.Context, client int, object int64, value string) error {
	_, err := c.load[client].Put(ctx, fmt.Sprint(reports, object), value)
	return err
}

func (c *cluster) deleteAll(ctx context.Context) error {
	_, err := c.leases[0].Delete(ctx, reports, clientv3.WithPrefix())
	return err
}

// list does not decode the response. Real clients do that on machines of their own, and here the Leases would wait
// for the garbage collector of this program.
func (c *cluster) list(ctx context.Context, client int) error {
	request := &etcdserverpb.RangeRequest{Key: []byte(listed), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(listed))}
	options := []grpc.CallOption{grpc.ForceCodecV2(discarding{encoding.GetCodecV2(proto.Name)}), grpc.MaxCallRecvMsgSize(1 << 30)}
	return c.load[client].ActiveConnection().Invoke(ctx, "/etcdserverpb.KV/Range", request, nil, options...)
}

type discarding struct{ encoding.CodecV2 }

func (discarding) Unmarshal(mem.BufferSlice, any) error { return nil }

// compact does what an API server does: a put, and then a compaction to the revision of its previous one.
func (c *cluster) compact() {
	var previous int64
	for ; ; time.Sleep(compactionInterval) {
		// An API server tries again at its next turn.
		_ = within(context.Background(), func(ctx context.Context) error {
			response, err := c.leases[0].Put(ctx, "compact_rev_key", "")
			if err != nil {
				return err
			}
			if previous > 0 {
				_, err = c.leases[0].Compact(ctx, previous)
			}
			previous = response.Header.Revision
			return err
		})
	}
}
