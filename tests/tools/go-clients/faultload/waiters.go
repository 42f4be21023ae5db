package main

// Clients that wait through the whole fault and its compactions: quiet watches, and requests for a lock.

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	// Longer than any run, so that a lock does not depend on renewals, which the sessions test.
	lockTTL = 3600
	// Long enough for a second holder to show.
	holdTime = 500 * time.Millisecond
)

var errStillWaits = errors.New("it still waits")

// locker waits for a lock.
type locker func(client *clientv3.Client, name string, lease int64) error

func (app *application) startWaiters() {
	for _, reach := range []struct {
		name      string
		endpoints []string
	}{
		{"all endpoints", app.endpoints},
		{"one endpoint", []string{app.sick.endpoint}},
	} {
		// The client learns of the other members when its streams are open, and these stay where they are.
		client := connect(app.sick.endpoint)
		app.connections = append(app.connections, client.ActiveConnection())
		app.watchQuietly(client, reach.name)
		app.awaitLock(client, "Mutex with "+reach.name, lockMutex)
		app.awaitLock(client, "Lock service with "+reach.name, lockService)
		client.SetEndpoints(reach.endpoints...)
	}
}

// watchQuietly watches a key that is written only after the fault. The client's own watcher stays in use, so
// Mutex shares this stream.
func (app *application) watchQuietly(client *clientv3.Client, name string) {
	key := "quiet/" + name
	responses := client.Watch(context.Background(), key, clientv3.WithCreatedNotify())
	if created := <-responses; !created.Created {
		log.Fatalf("the creation of a quiet watch failed: %v", created.Err())
	}
	done := app.wait("quiet_watch", name, func() error {
		for response := range responses {
			if response.Err() != nil || len(response.Events) > 0 {
				return response.Err()
			}
		}
		return errors.New("the client has closed the watch")
	})
	app.wakers = append(app.wakers, func() {
		insist("the write of a quiet key", func(ctx context.Context) error {
			_, err := app.client.Put(ctx, key, "")
			return err
		})
		await(done)
	})
}

// awaitLock queues the client behind a holder, and a rival at another member behind the client.
// The holder releases the lock after the fault.
func (app *application) awaitLock(client *clientv3.Client, name string, lock locker) {
	holder := grant(app.other, lockTTL)
	must("the first lock", lock(app.other.client, name, holder))
	acquired := now()
	first, firstLease := app.queue(client, name, name, lock)
	second, _ := app.queue(app.other.client, name, "rival of "+name, lock)
	app.wakers = append(app.wakers, func() {
		app.release(name, holder, acquired)
		await(first)
		// A request that has failed or still waits would keep the rival waiting.
		app.revoke(firstLease)
		await(second)
	})
}

// queue returns when the request waits. After the grant, the waiter holds the lock briefly.
func (app *application) queue(client *clientv3.Client, name, waiter string, lock locker) (<-chan struct{}, int64) {
	lease := grant(app.other, lockTTL)
	done := app.wait("lock", waiter, func() error {
		if err := lock(client, name, lease); err != nil {
			return err
		}
		acquired := now()
		time.Sleep(holdTime)
		app.release(name, lease, acquired)
		return nil
	})
	insist("the queueing of "+waiter, func(ctx context.Context) error {
		response, err := app.other.client.Get(ctx, fmt.Sprintf("%s/%x", name, lease))
		if err == nil && response.Count == 0 {
			return errors.New("its key does not exist")
		}
		return err
	})
	return done, lease
}

func (app *application) release(name string, lease int64, acquired float64) {
	app.locked(func() { app.record.Holds = append(app.record.Holds, hold{name, acquired, now()}) })
	app.revoke(lease)
}

func (app *application) revoke(lease int64) {
	insist("the release of a lock", func(ctx context.Context) error {
		_, err := app.client.Revoke(ctx, clientv3.LeaseID(lease))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return nil
		}
		return err
	})
}

// wait runs a waiter, and records its result. The channel is closed then.
func (app *application) wait(way, name string, waiter func() error) <-chan struct{} {
	result := &wait{Way: way, Name: name, Error: errStillWaits.Error()}
	app.locked(func() { app.record.Waits = append(app.record.Waits, result) })
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := waiter()
		log.Printf("%s: %s has returned %v", way, name, err)
		app.locked(func() {
			result.Error = ""
			if err != nil {
				result.Error = err.Error()
			}
		})
	}()
	return done
}

func await(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(catchUpTimeout):
	}
}

func lockMutex(client *clientv3.Client, name string, lease int64) error {
	session, err := concurrency.NewSession(client, concurrency.WithLease(clientv3.LeaseID(lease)))
	if err != nil {
		return err
	}
	session.Orphan()
	return concurrency.NewMutex(session, name).Lock(context.Background())
}

// lockService encodes the request itself, because the stubs of v3lock are in the module of etcd's server.
func lockService(client *clientv3.Client, name string, lease int64) error {
	fields := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), name)
	fields = protowire.AppendVarint(protowire.AppendTag(fields, 2, protowire.VarintType), uint64(lease))
	request := &emptypb.Empty{}
	request.ProtoReflect().SetUnknown(fields)
	return client.ActiveConnection().Invoke(context.Background(), "/v3lockpb.Lock/Lock", request, &emptypb.Empty{})
}
