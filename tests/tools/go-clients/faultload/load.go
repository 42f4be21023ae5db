package main

// The calls, watches and sessions that each way to connect has.

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"
)

const (
	prefix = "load/"
	// Between two writes, and between two reads, of the client with all endpoints.
	callInterval = 100 * time.Millisecond
	// The other ways make fewer calls, so that several runs can share two cores.
	otherInterval = 200 * time.Millisecond
	// Their deadline, which is that of a leader's renewal in Kubernetes.
	otherTimeout = 10 * time.Second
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

// way is one way to connect to the cluster.
type way struct {
	name     string
	client   client
	interval time.Duration
	timeout  time.Duration
	// The members at which it begins watches and sessions.
	members []*member
}

// client is a client library. Its calls return the revision of the response.
type client interface {
	put(ctx context.Context, key string) (int64, error)
	get(ctx context.Context, key string) (int64, error)
	// watch begins watches of all keys of the calls at a member, each with a log of its own.
	watch(at *member, newLog func() *watchLog)
	// renew begins to renew a lease at a member, and calls ended if the client gives up.
	renew(at *member, lease int64, ended func(error))
}

// watchLog records what one watch receives.
type watchLog struct {
	app  *application
	seen *watch
	// The revision from which the watch is resumed.
	next int64
}

// start opens the streams first: other calls would disturb the round robin that takes them to their members.
func (app *application) start(sick int) {
	app.sick = app.members[sick]
	app.other = app.members[(sick+1)%len(app.members)]
	app.connectWays()
	insist("the first write", func(ctx context.Context) (err error) {
		app.startRevision, err = app.ways[0].client.put(ctx, "probe")
		return err
	})
	for _, way := range app.ways {
		for _, member := range way.members {
			way.client.watch(member, func() *watchLog { return app.newWatchLog(way, member) })
		}
	}
	app.record.Terms = map[uint64]float64{}
	for range app.members {
		app.record.Members = append(app.record.Members, &outcome{})
	}
	for index := range app.members {
		go app.observeTerms(index)
		go app.observeStreams(index)
	}
	app.startWaiters()
	for round := range sessionsEach {
		if round > 0 {
			time.Sleep(sessionPause)
		}
		for _, way := range app.ways {
			for _, member := range way.members {
				app.keepSession(way, member)
			}
		}
	}
	insist("the first compaction", func(ctx context.Context) (err error) {
		app.compactedRevision, err = app.compact(ctx)
		return err
	})
	for _, way := range app.ways {
		app.underWay.Go(func() { app.makeCalls(way) })
	}
}

// connectWays uses the names of tests/faults/src/ways.rs.
func (app *application) connectWays() {
	sickFirst := append([]string{}, app.endpoints[app.sick.index:]...)
	sickFirst = append(sickFirst, app.endpoints[:app.sick.index]...)
	one := connect(app.sick.endpoint)
	balanced := connect(startBalancer(sickFirst))
	plain := connectPlain(sickFirst)
	app.connections = append(app.connections,
		app.client.ActiveConnection(), one.ActiveConnection(), balanced.ActiveConnection(), plain.connection)
	onlySick := []*member{app.sick}
	app.ways = []*way{
		{"all", goClient{app.client}, callInterval, callTimeout, app.members},
		{"one", goClient{one}, otherInterval, otherTimeout, onlySick},
		{"balancer", goClient{balanced}, otherInterval, otherTimeout, onlySick},
		{"pick_first", plain, otherInterval, otherTimeout, onlySick},
	}
}

func (app *application) makeCalls(way *way) {
	number := 0
	every(app.load, way.interval, func() {
		number++
		key := fmt.Sprint(prefix, way.name, "/", number)
		app.underWay.Go(func() { app.call(way, key) })
		app.underWay.Go(func() { app.call(way, "") })
	})
}

// call writes a key once, or makes a linearizable read if there is no key.
func (app *application) call(way *way, key string) {
	ctx, cancel := context.WithTimeout(context.Background(), way.timeout)
	defer cancel()
	made := call{Way: way.name, Key: key, Start: now()}
	app.locked(func() { made.Known = app.acknowledged })
	var err error
	if key == "" {
		made.Revision, err = way.client.get(ctx, prefix+way.name+"/1")
	} else {
		made.Revision, err = way.client.put(ctx, key)
	}
	if err != nil {
		made.Error = err.Error()
	}
	made.End = now()
	app.locked(func() {
		app.acknowledged = max(app.acknowledged, made.Revision)
		app.record.Calls = append(app.record.Calls, made)
	})
}

func (app *application) keepSession(way *way, at *member) {
	kept := &session{Way: way.name, Member: at.index, lease: grant(at, sessionTTL)}
	app.locked(func() { app.record.Sessions = append(app.record.Sessions, kept) })
	way.client.renew(at, kept.lease, func(err error) {
		log.Printf("%s: the session %x that began at member %d has ended: %v", way.name, kept.lease, at.index, err)
		app.locked(func() { kept.HasEnded = true })
	})
}

func grant(at *member, ttl int64) (lease int64) {
	insist("the grant of a lease", func(ctx context.Context) error {
		granted, err := at.client.Grant(ctx, ttl)
		if err == nil {
			lease = int64(granted.ID)
		}
		return err
	})
	return lease
}

func (app *application) newWatchLog(way *way, at *member) *watchLog {
	seen := &watch{Way: way.name, Member: at.index}
	app.locked(func() { app.record.Watches = append(app.record.Watches, seen) })
	return &watchLog{app: app, seen: seen, next: app.startRevision + 1}
}

func (watch *watchLog) received(revision int64) {
	watch.next = revision + 1
	watch.app.locked(func() { watch.seen.Events = append(watch.seen.Events, event{revision, now()}) })
}

// broke records an end that the application has not asked for.
func (watch *watchLog) broke(err error) {
	watch.app.locked(func() {
		if watch.seen.Error == "" {
			log.Printf("%s: a watch that began at member %d has ended: %v", watch.seen.Way, watch.seen.Member, err)
			watch.seen.Error = err.Error()
		}
	})
}

// compacted skips the revisions that the member no longer has.
func (watch *watchLog) compacted(revision int64) {
	watch.app.locked(func() { watch.seen.Compacted = append(watch.seen.Compacted, [2]int64{watch.next, revision}) })
	watch.next = revision
}
