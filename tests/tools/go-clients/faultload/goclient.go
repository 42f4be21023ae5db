package main

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// goClient is etcd's Go client with its default settings.
type goClient struct{ *clientv3.Client }

func (client goClient) put(ctx context.Context, key string) (int64, error) {
	response, err := client.Put(ctx, key, value)
	if err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}

func (client goClient) get(ctx context.Context, key string) (int64, error) {
	response, err := client.Get(ctx, key)
	if err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}

// watch begins a plain watch, and one that requires a leader, as those of Kubernetes do.
func (client goClient) watch(at *member, newLog func() *watchLog) {
	client.keepWatching(context.Background(), at, newLog())
	client.keepWatching(clientv3.WithRequireLeader(context.Background()), at, newLog())
}

// keepWatching resumes a watch that the client has ended, as an application would do.
func (client goClient) keepWatching(ctx context.Context, at *member, seen *watchLog) {
	var watcher clientv3.Watcher
	var responses clientv3.WatchChan
	open := func() {
		// A watcher has a stream of its own, on the connections of the client.
		watcher = clientv3.NewWatcher(client.Client)
		responses = watcher.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(seen.next), clientv3.WithCreatedNotify())
	}
	insist("the creation of a watch", func(context.Context) error {
		open()
		if created := <-responses; created.Created && created.Header.MemberId == at.id {
			return nil
		}
		watcher.Close()
		return errOtherMember
	})
	go func() {
		// The application has asked for the end of the watch at a member without a leader. Whether it can resume
		// there before the member applies a compaction is a race, so no error counts until the next event.
		isLeaderless := false
		for {
			for response := range responses {
				err := response.Err()
				isLeaderless = isLeaderless || errors.Is(err, rpctypes.ErrNoLeader)
				if err != nil && !isLeaderless {
					seen.broke(err)
				}
				if response.CompactRevision != 0 {
					seen.compacted(response.CompactRevision)
				}
				for _, received := range response.Events {
					isLeaderless = false
					seen.received(received.Kv.ModRevision)
				}
			}
			watcher.Close()
			time.Sleep(retryPause)
			open()
		}
	}()
}

// renew does what concurrency.Session does, which ends when the channel of the renewals closes.
func (client goClient) renew(at *member, lease int64, ended func(error)) {
	var renewals <-chan *clientv3.LeaseKeepAliveResponse
	insist("the first renewal", func(context.Context) (err error) {
		lessor := clientv3.NewLease(client.Client)
		if renewals, err = lessor.KeepAlive(context.Background(), clientv3.LeaseID(lease)); err != nil {
			return err
		}
		if first := <-renewals; first != nil && first.MemberId == at.id {
			return nil
		}
		lessor.Close()
		return errOtherMember
	})
	go func() {
		for range renewals {
		}
		ended(errors.New("the client has closed the channel of the renewals"))
	}()
}
