package main

import (
	"context"
	"log"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	statusInterval = 500 * time.Millisecond
	// The limit for a member to return after the fault. TCP may have backed off for as long as the fault
	// lasted, and a member that was unstable stays away for some time.
	returnTimeout = 45 * time.Second
	// A member has returned when it serves a write and a read within this time.
	promptTime = time.Second
	// The load goes on for this time after the return, in which a leader would revoke expired leases.
	afterReturn = 2 * time.Second
	// The limit for the watches to receive the last write, and for the grant of a lock.
	catchUpTimeout = 30 * time.Second
)

// observeTerms records the terms in which a member leads. It uses the member's connection, whereas
// Client.Status would open one for each call.
func (app *application) observeTerms(index int) {
	maintenance := pb.NewMaintenanceClient(app.members[index].client.ActiveConnection())
	every(app.load, statusInterval, func() {
		ctx, cancel := context.WithTimeout(app.load, promptTime)
		defer cancel()
		status, err := maintenance.Status(ctx, &pb.StatusRequest{})
		if err != nil || status.Leader != status.Header.MemberId {
			return
		}
		app.locked(func() {
			if _, isKnown := app.record.Terms[status.RaftTerm]; !isKnown {
				log.Printf("member %d leads in term %d", index, status.RaftTerm)
				app.record.Terms[status.RaftTerm] = now()
			}
		})
	})
}

// observeStreams records when a member ends a watch that it has accepted, which the client would hide.
func (app *application) observeStreams(index int) {
	watcher := pb.NewWatchClient(app.members[index].client.ActiveConnection())
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("unused")}}
	every(app.load, statusInterval, func() {
		stream, err := watcher.Watch(app.load)
		if err != nil {
			return
		}
		// Recv returns the error of the stream.
		_ = stream.Send(&pb.WatchRequest{RequestUnion: create})
		if _, err = stream.Recv(); err != nil {
			return
		}
		if _, err = stream.Recv(); app.load.Err() == nil {
			log.Printf("member %d has ended a stream: %v", index, err)
			seen := app.record.Members[index]
			app.locked(func() { seen.StreamEnds = append(seen.StreamEnds, now()) })
		}
	})
}

// finish completes the record after the fault.
func (app *application) finish() {
	app.atEachMember(awaitReturn)
	// A client whose only member was down would wait for many seconds before it connects again.
	for _, connection := range app.connections {
		connection.ResetConnectBackoff()
	}
	time.Sleep(afterReturn)
	app.checkLeases()
	var wakers sync.WaitGroup
	for _, wake := range app.wakers {
		wakers.Go(wake)
	}
	wakers.Wait()
	app.expiry.Wait()
	app.endLoad()
	app.underWay.Wait()
	// The last event for the watches. The record shows it if this write fails.
	app.call(app.ways[0], prefix+"last")
	app.atEachMember(readKeys)
	for began := time.Now(); !app.haveWatchesCaughtUp() && time.Since(began) < catchUpTimeout; {
		time.Sleep(retryPause)
	}
}

// atEachMember runs a step for all members at once. The step returns its change of the record.
func (app *application) atEachMember(step func(*member) func(*outcome)) {
	var steps sync.WaitGroup
	for index, member := range app.members {
		seen := app.record.Members[index]
		if member.isRemoved {
			app.locked(func() { seen.IsRemoved = true })
			continue
		}
		steps.Go(func() {
			change := step(member)
			app.locked(func() { change(seen) })
		})
	}
	steps.Wait()
}

func awaitReturn(member *member) func(*outcome) {
	err := retry(returnTimeout, promptTime, func(ctx context.Context) error {
		// A new client, because one that has lost its connection waits longer after each attempt.
		client := connect(member.endpoint)
		defer client.Close()
		if _, err := client.Put(ctx, "probe", value); err != nil {
			return err
		}
		_, err := client.Get(ctx, "probe")
		return err
	})
	if err != nil {
		log.Printf("%s has not returned: %v", member.endpoint, err)
		return func(*outcome) {}
	}
	at := now()
	return func(seen *outcome) { seen.Returned = &at }
}

func readKeys(member *member) func(*outcome) {
	client := connect(member.endpoint)
	defer client.Close()
	var keys map[string]key
	err := retry(catchUpTimeout, callTimeout, func(ctx context.Context) error {
		response, err := client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			return err
		}
		keys = map[string]key{}
		for _, found := range response.Kvs {
			keys[string(found.Key)] = key{found.ModRevision, found.Version}
		}
		return nil
	})
	if err != nil {
		log.Printf("cannot read the keys at %s: %v", member.endpoint, err)
	}
	return func(seen *outcome) { seen.Keys = keys }
}

func (app *application) checkLeases() {
	for _, kept := range app.record.Sessions {
		must("the check of a lease", retry(catchUpTimeout, callTimeout, func(ctx context.Context) error {
			response, err := app.client.TimeToLive(ctx, clientv3.LeaseID(kept.lease))
			if err == nil {
				app.locked(func() { kept.IsRevoked = response.TTL < 0 })
			}
			return err
		}))
	}
}

func (app *application) haveWatchesCaughtUp() bool {
	app.mutex.Lock()
	defer app.mutex.Unlock()
	var last int64
	for _, seen := range app.record.Members {
		for _, found := range seen.Keys {
			last = max(last, found.Revision)
		}
	}
	for _, seen := range app.record.Watches {
		if len(seen.Events) == 0 || seen.Events[len(seen.Events)-1].Revision < last {
			return false
		}
	}
	return true
}

// abandon grants a lease with a key, and records when the first member deletes that key.
func (app *application) abandon(ttl int64) {
	const key = "abandoned"
	lease := grant(app.other, ttl)
	granted := now()
	var written int64
	insist("the write of a leased key", func(ctx context.Context) error {
		response, err := app.other.client.Put(ctx, key, "", clientv3.WithLease(clientv3.LeaseID(lease)))
		if err == nil {
			written = response.Header.Revision
		}
		return err
	})
	isDeletedAt := func(member *member) bool {
		ctx, cancel := context.WithTimeout(context.Background(), statusInterval)
		defer cancel()
		response, err := member.client.Get(ctx, key, clientv3.WithSerializable())
		return err == nil && response.Header.Revision >= written && response.Count == 0
	}
	// A lease that the fault has kept alive expires within its TTL afterwards.
	ctx, cancel := context.WithCancel(context.Background())
	context.AfterFunc(app.fault, func() { time.AfterFunc(2*time.Duration(ttl)*time.Second, cancel) })
	app.expiry.Go(func() {
		every(ctx, otherInterval, func() {
			if ctx.Err() == nil && slices.ContainsFunc(app.members, isDeletedAt) {
				app.locked(func() { app.record.AbandonedLease = new(now() - granted) })
				cancel()
			}
		})
	})
}
