package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	prefix = "load/"
	// Between two writes, and between two reads.
	callInterval = 100 * time.Millisecond
	// Like a small object of Kubernetes, and more than one packet.
	valueBytes = 2000
	sessionTTL = 10
	// The client renews after a third of the TTL. This many sessions at each member are spread over that
	// time, because the age of the last renewal decides whether a session survives a fault.
	sessionsEach = 3
	sessionPause = sessionTTL * time.Second / 3 / sessionsEach
)

var (
	value          = strings.Repeat("v", valueBytes)
	errOtherMember = errors.New("the stream has reached another member")
)

// start opens the streams first: other calls would disturb the round robin that takes them to their members.
func (app *application) start() {
	must("the first write", retry(setupTimeout, callTimeout, func(ctx context.Context) error {
		response, err := app.client.Put(ctx, "probe", "")
		if err == nil {
			app.startRevision = response.Header.Revision
		}
		return err
	}))
	app.record.Terms = map[uint64]float64{}
	for index := range app.members {
		app.record.Members = append(app.record.Members, &outcome{})
		app.watch(context.Background(), index)
		app.watch(clientv3.WithRequireLeader(context.Background()), index)
	}
	for index := range app.members {
		go app.observeTerms(index)
		go app.observeStreams(index)
	}
	for round := range sessionsEach {
		if round > 0 {
			time.Sleep(sessionPause)
		}
		for index := range app.members {
			app.keepSession(index)
		}
	}
	app.underWay.Go(func() {
		number := 0
		every(app.load, callInterval, func() {
			number++
			key := fmt.Sprint(prefix, number)
			app.underWay.Go(func() { app.call(key) })
			app.underWay.Go(func() { app.call("") })
		})
	})
}

// call writes a key once, or makes a linearizable read if there is no key.
func (app *application) call(key string) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	made := call{Key: key, Start: now()}
	app.locked(func() { made.Known = app.acknowledged })
	if key == "" {
		if response, err := app.client.Get(ctx, prefix+"1"); err != nil {
			made.Error = err.Error()
		} else {
			made.Revision = response.Header.Revision
		}
	} else if response, err := app.client.Put(ctx, key, value); err != nil {
		made.Error = err.Error()
	} else {
		made.Revision = response.Header.Revision
	}
	made.End = now()
	app.locked(func() {
		app.acknowledged = max(app.acknowledged, made.Revision)
		app.record.Calls = append(app.record.Calls, made)
	})
}

// watch begins at the given member. If the client ends it, it is resumed as an application would do.
func (app *application) watch(ctx context.Context, index int) {
	next := app.startRevision + 1
	var watcher clientv3.Watcher
	var responses clientv3.WatchChan
	open := func() {
		// A watcher has a stream of its own, on the connections of the client.
		watcher = clientv3.NewWatcher(app.client)
		responses = watcher.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(next), clientv3.WithCreatedNotify())
	}
	must("the creation of a watch", retry(setupTimeout, callTimeout, func(context.Context) error {
		open()
		if created := <-responses; created.Created && created.Header.MemberId == app.members[index].id {
			return nil
		}
		watcher.Close()
		return errOtherMember
	}))
	seen := &watch{Member: index}
	app.locked(func() { app.record.Watches = append(app.record.Watches, seen) })
	go func() {
		for {
			for response := range responses {
				if err := response.Err(); err != nil {
					log.Printf("a watch that began at member %d has ended: %v", index, err)
				}
				for _, received := range response.Events {
					next = received.Kv.ModRevision + 1
					app.locked(func() { seen.Events = append(seen.Events, event{received.Kv.ModRevision, now()}) })
				}
			}
			watcher.Close()
			time.Sleep(retryPause)
			open()
		}
	}()
}

// keepSession renews a lease as concurrency.Session does, which ends when the channel of the renewals closes.
func (app *application) keepSession(index int) {
	kept := &session{Member: index}
	must("the grant of a lease", retry(setupTimeout, callTimeout, func(ctx context.Context) error {
		granted, err := app.members[index].client.Grant(ctx, sessionTTL)
		if err == nil {
			kept.lease = int64(granted.ID)
		}
		return err
	}))
	var renewals <-chan *clientv3.LeaseKeepAliveResponse
	must("the first renewal", retry(setupTimeout, callTimeout, func(context.Context) (err error) {
		lessor := clientv3.NewLease(app.client)
		if renewals, err = lessor.KeepAlive(context.Background(), clientv3.LeaseID(kept.lease)); err != nil {
			return err
		}
		if first := <-renewals; first != nil && first.MemberId == app.members[index].id {
			return nil
		}
		lessor.Close()
		return errOtherMember
	}))
	app.locked(func() { app.record.Sessions = append(app.record.Sessions, kept) })
	go func() {
		for range renewals {
		}
		log.Printf("the session %x that began at member %d has ended", kept.lease, index)
		app.locked(func() { kept.HasEnded = true })
	}()
}
