package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	// An API server gives a request this time.
	requestTimeout = 34 * time.Second
	// Objects in one transaction of the preparation; within etcd's limits of 128 operations and 1.5 MiB.
	createBatch = 100
)

type load struct {
	plan
	resources []*resource
	start     time.Time

	// Held during a compaction.
	compacting sync.Mutex
	compacted  int64

	mutex  sync.Mutex
	result result
}

type resource struct {
	resourcePlan
	// Random bytes. Each write replaces the first eight by the number of its arrival.
	value   []byte
	objects []object
	// One for each API server.
	clients []*client
}

type object struct {
	// Held during a write.
	writing sync.Mutex
	// Of the last acknowledged write.
	revision atomic.Int64
}

// prepare connects, and creates the objects and the watchers.
func prepare(work plan) *load {
	l := &load{plan: work}
	for _, about := range work.Resources {
		r := &resource{resourcePlan: about, value: make([]byte, about.ValueBytes), objects: make([]object, len(about.Keys))}
		rand.Read(r.value)
		for _, endpoint := range work.Endpoints {
			r.clients = append(r.clients, connect(l, r, endpoint))
		}
		l.compacted = r.createObjects()
		l.resources = append(l.resources, r)
	}
	for _, client := range l.clients() {
		client.openWatch(l.compacted)
	}
	return l
}

// createObjects returns the revision after the last object.
func (r *resource) createObjects() (revision int64) {
	for first := 0; first < len(r.Keys); first += createBatch {
		keys := r.Keys[first:min(first+createBatch, len(r.Keys))]
		var puts []clientv3.Op
		for _, key := range keys {
			puts = append(puts, clientv3.OpPut(key, string(r.value)))
		}
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		response, err := r.clients[0].Txn(ctx).Then(puts...).Commit()
		cancel()
		check("the creation of the objects", err)
		revision = response.Header.Revision
		for index := range keys {
			r.objects[first+index].revision.Store(revision)
		}
	}
	return revision
}

func (l *load) clients() (all []*client) {
	for _, r := range l.resources {
		all = append(all, r.clients...)
	}
	return all
}

func (l *load) perform(number int) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	switch action := l.Arrivals[number].Action; action {
	case "update":
		l.update(ctx, number)
	case "read":
		l.read(ctx, number)
	case "compact":
		l.compact(ctx)
	default:
		fail("the plan has the action %q, expected update, read or compact; build this program again with `make tools`", action)
	}
}

// target returns the object of an arrival, and the client of the API server that its node is connected to.
func (l *load) target(number int) (key string, o *object, c *client) {
	a := l.Arrivals[number]
	r := l.resources[a.Resource]
	return r.Keys[a.Object], &r.objects[a.Object], r.clients[a.Object%len(r.clients)]
}

func (l *load) update(ctx context.Context, number int) {
	key, o, c := l.target(number)
	value := slices.Clone(c.resource.value)
	binary.LittleEndian.PutUint64(value, uint64(number))
	o.writing.Lock()
	defer o.writing.Unlock()
	// After a conflict, Kubernetes 1.38 reads the object from its cache.
	options := kubernetes.PutOptions{GetOnFailure: !l.ReadsFromCache}
	response, err := c.Kubernetes.OptimisticPut(ctx, key, value, o.revision.Load(), options)
	checkCall("a write", err)
	if !response.Succeeded {
		fail("%q is no longer at revision %d, where this command wrote it; run only one load at a time", key, o.revision.Load())
	}
	o.revision.Store(response.Revision)
	l.record(&l.result.Writes, number, 0)
}

func (l *load) read(ctx context.Context, number int) {
	key, o, c := l.target(number)
	written := o.revision.Load()
	var read int64
	var bytes int
	if l.ReadsFromCache {
		read = c.readFromCache(ctx, key)
	} else {
		response, err := c.Kubernetes.Get(ctx, key, kubernetes.GetOptions{})
		checkCall("a read", err)
		read, bytes = response.KV.GetModRevision(), len(response.KV.GetValue())
	}
	if read < written {
		fail("a consistent read returned %q at revision %d, expected at least %d", key, read, written)
	}
	l.record(&l.result.Reads, number, bytes)
}

// compact removes the revisions that no watcher needs any more.
func (l *load) compact(ctx context.Context) {
	l.compacting.Lock()
	defer l.compacting.Unlock()
	revision := int64(math.MaxInt64)
	for _, c := range l.clients() {
		revision = min(revision, c.neededAfter())
	}
	if revision > l.compacted && revision != math.MaxInt64 {
		l.compacted = revision
		_, err := l.resources[0].clients[0].Compact(ctx, revision)
		checkCall("a compaction", err)
	}
}

// record adds the time since an arrival was due, so that a client that falls behind hides no delay.
func (l *load) record(latencies *[]time.Duration, number, bytes int) {
	latency := time.Since(l.start) - l.Arrivals[number].At
	l.mutex.Lock()
	defer l.mutex.Unlock()
	*latencies = append(*latencies, latency)
	l.result.Bytes += bytes
}
