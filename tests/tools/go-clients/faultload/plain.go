package main

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// plainClient has only the stubs of gRPC with the default policy pick_first, like the clients of Python and C++.
// It sends none of the metadata of etcd's Go client, and repeats no call.
type plainClient struct{ connection *grpc.ClientConn }

func connectPlain(endpoints []string) plainClient {
	var state resolver.State
	for _, endpoint := range endpoints {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	members := manual.NewBuilderWithScheme("members")
	members.InitialState(state)
	connection, err := grpc.NewClient("members:///",
		grpc.WithResolvers(members), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must("the creation of a plain client", err)
	return plainClient{connection}
}

func (client plainClient) put(ctx context.Context, key string) (int64, error) {
	response, err := pb.NewKVClient(client.connection).Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
	return response.GetHeader().GetRevision(), err
}

func (client plainClient) get(ctx context.Context, key string) (int64, error) {
	response, err := pb.NewKVClient(client.connection).Range(ctx, &pb.RangeRequest{Key: []byte(key)})
	return response.GetHeader().GetRevision(), err
}

// watch counts each end of the stream as a loss. It resumes only so that the later events are checked too.
func (client plainClient) watch(at *member, newLog func() *watchLog) {
	seen := newLog()
	first := make(chan uint64, 1)
	go func() {
		for ; ; time.Sleep(retryPause) {
			seen.broke(client.watchUntilEnd(seen, first))
		}
	}()
	if <-first != at.id {
		must("the creation of a plain watch", errOtherMember)
	}
}

// watchUntilEnd offers the ID of the member to created.
func (client plainClient) watchUntilEnd(seen *watchLog, created chan<- uint64) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stream, err := pb.NewWatchClient(client.connection).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{
		Key:           []byte(prefix),
		RangeEnd:      []byte(clientv3.GetPrefixRangeEnd(prefix)),
		StartRevision: seen.next,
	}
	// Recv returns the error of the stream.
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Created {
			select {
			case created <- response.Header.MemberId:
			default:
			}
		}
		for _, received := range response.Events {
			seen.received(received.Kv.ModRevision)
		}
		if response.CompactRevision != 0 {
			seen.compacted(response.CompactRevision)
			return rpctypes.ErrCompacted
		}
		if response.Canceled {
			return errors.New("canceled: " + response.CancelReason)
		}
	}
}

// renew gives up when its one stream ends, or the lease has expired.
func (client plainClient) renew(_ *member, lease int64, ended func(error)) {
	stream, err := pb.NewLeaseClient(client.connection).LeaseKeepAlive(context.Background())
	must("the creation of a stream of renewals", err)
	go func() {
		for ; ; time.Sleep(sessionTTL * time.Second / 3) {
			// Recv returns the error of the stream.
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease})
			response, err := stream.Recv()
			if err == nil && response.TTL <= 0 {
				err = errors.New("the lease has expired")
			}
			if err != nil {
				ended(err)
				return
			}
		}
	}()
}
