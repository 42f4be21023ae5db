package main

import (
	"context"
	"encoding/binary"
	"math"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

// While reads wait for its cache, an API server requests progress with this interval.
const progressInterval = 100 * time.Millisecond

// client is the connection of one API server for one resource, with its watch and the cache that the watch fills.
type client struct {
	*kubernetes.Client
	load     *load
	resource *resource
	// Progress is requested with the context of the watch, which selects the stream.
	watching context.Context
	events   clientv3.WatchChan

	mutex sync.Mutex
	// Signalled when a field below changes.
	changed *sync.Cond
	// The cache has all changes up to this revision.
	revision int64
	// The revision of each key, if reads use it.
	cache map[string]int64
	// Reads that wait for a later revision.
	waiting       int
	eventsMissing int
}

func connect(l *load, r *resource, endpoint string) *client {
	connection, err := kubernetes.New(clientv3.Config{
		Endpoints:            []string{endpoint},
		DialTimeout:          20 * time.Second,
		DialKeepAliveTime:    30 * time.Second,
		DialKeepAliveTimeout: 10 * time.Second,
	})
	check("connecting to "+endpoint, err)
	c := &client{Client: connection, load: l, resource: r, cache: map[string]int64{}}
	c.changed = sync.NewCond(&c.mutex)
	return c
}

// openWatch creates the watcher of the changes after a revision.
func (c *client) openWatch(revision int64) {
	c.revision = revision
	if c.load.ReadsFromCache {
		for index, key := range c.resource.Keys {
			c.cache[key] = c.resource.objects[index].revision.Load()
		}
	}
	for _, a := range c.load.Arrivals {
		if a.Action == "update" && c.load.resources[a.Resource] == c.resource {
			c.eventsMissing++
		}
	}
	options := []clientv3.OpOption{
		clientv3.WithPrefix(), clientv3.WithRev(revision + 1), clientv3.WithProgressNotify(), clientv3.WithCreatedNotify(),
	}
	if !c.load.ReadsFromCache {
		options = append(options, clientv3.WithPrevKV())
	}
	late := time.AfterFunc(timeout, func() { fail("a watcher was not created within %v; check the members", timeout) })
	defer late.Stop()
	c.watching = clientv3.WithRequireLeader(context.Background())
	c.events = c.Watch(c.watching, c.resource.Prefix, options...)
	if response := <-c.events; !response.Created || response.Canceled {
		fail("the watcher of %s was not created: %v", c.resource.Prefix, response.Err())
	}
}

// watch calls complete when it has an event for each write. It continues, because reads may wait for progress.
func (c *client) watch(complete func()) {
	complete = sync.OnceFunc(complete)
	for {
		if c.neededAfter() == math.MaxInt64 {
			complete()
		}
		response, isOpen := <-c.events
		checkCall("the watcher of "+c.resource.Prefix, response.Err())
		if !isOpen {
			fail("the watcher of %s has ended without an error; check the logs of the members", c.resource.Prefix)
		}
		c.mutex.Lock()
		for _, event := range response.Events {
			c.apply(event)
		}
		if response.IsProgressNotify() {
			c.revision = max(c.revision, response.Header.Revision)
		}
		c.mutex.Unlock()
		c.changed.Broadcast()
	}
}

func (c *client) apply(event *clientv3.Event) {
	if event.Kv.ModRevision <= c.revision {
		fail("the watcher of %s received revision %d after %d", c.resource.Prefix, event.Kv.ModRevision, c.revision)
	}
	if (event.PrevKv == nil) != c.load.ReadsFromCache {
		fail("an event of %s has a previous value: %t, expected %t; run only one load at a time, and nothing else that compacts",
			c.resource.Prefix, event.PrevKv != nil, !c.load.ReadsFromCache)
	}
	number := uint64(math.MaxUint64)
	if len(event.Kv.Value) >= 8 {
		number = binary.LittleEndian.Uint64(event.Kv.Value)
	}
	if number >= uint64(len(c.load.Arrivals)) {
		fail("%q has a value that this command did not send; run only one load at a time", event.Kv.Key)
	}
	c.revision = event.Kv.ModRevision
	c.eventsMissing--
	if c.load.ReadsFromCache {
		c.cache[string(event.Kv.Key)] = event.Kv.ModRevision
	}
	c.load.record(&c.load.result.Events, int(number), len(event.Kv.Value)+len(event.PrevKv.GetValue()))
}

// neededAfter returns the revision after which the watcher needs the history; the largest if it has all its events.
func (c *client) neededAfter() int64 {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.eventsMissing == 0 {
		return math.MaxInt64
	}
	return c.revision
}

// readFromCache is a consistent GET of Kubernetes 1.38: it asks the store only for its revision, and waits until the
// cache has reached that. It returns the revision of the key.
func (c *client) readFromCache(ctx context.Context, key string) int64 {
	current, err := c.Kubernetes.Get(ctx, c.resource.Prefix, kubernetes.GetOptions{})
	checkCall("a read", err)
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.revision < current.Revision {
		c.waiting++
		c.changed.Broadcast()
		for c.revision < current.Revision {
			c.changed.Wait()
		}
		c.waiting--
	}
	return c.cache[key]
}

// requestProgress asks for the revision of the watch while reads wait: at once after a quiet interval, and otherwise
// when the interval ends. The store does not answer while the watcher is behind.
func (c *client) requestProgress() {
	for {
		c.mutex.Lock()
		for c.waiting == 0 {
			c.changed.Wait()
		}
		c.mutex.Unlock()
		checkCall("a request for progress", c.RequestProgress(c.watching))
		time.Sleep(progressInterval)
	}
}
