// Command kubetraffic sends the traffic of Kubernetes' API servers with etcd's Go client, for `make bench`.
// `quorate bench kubernetes --go-client` decides what is sent and when, so that both clients send the same.
//
// It speaks JSON on standard input and output:
//
//	in:  the plan
//	out: true, when the objects and the watchers exist
//	in:  true, to begin
//	out: the result
//
// It exits with an error unless every write succeeds, every read is current, and every watcher receives every event
// in order. The status is 3 if the cluster did not keep up, and 1 for everything else.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The limit for a step of the preparation, and for the responses and events after the last request was due.
const timeout = 30 * time.Second

type plan struct {
	// One for each API server.
	Endpoints []string
	// Whether watches and reads are those of Kubernetes 1.38.
	ReadsFromCache bool
	Resources      []resourcePlan
	Arrivals       []arrival
}

type resourcePlan struct {
	Prefix     string
	ValueBytes int
	Keys       []string
}

type arrival struct {
	// Nanoseconds after the start.
	At time.Duration
	// update, read or compact
	Action   string
	Resource int
	Object   int
}

type result struct {
	// Nanoseconds since the request was due.
	Writes, Reads, Events []time.Duration
	// Of the values in responses and events.
	Bytes int
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var work plan
	check("reading the plan", input.Decode(&work))
	load := prepare(work)
	check("reporting", output.Encode(true))
	var begin bool
	check("waiting for the start", input.Decode(&begin))
	// The load must not continue if the command that started it is killed.
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()

	var underWay sync.WaitGroup
	load.start = time.Now()
	for _, client := range load.clients() {
		underWay.Add(1)
		go client.watch(underWay.Done)
		if work.ReadsFromCache {
			go client.requestProgress()
		}
	}
	// The sleeping thread keeps its share of the runtime, which the calls would then lack.
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1)
	runtime.LockOSThread()
	for number, arrival := range work.Arrivals {
		sleepUntil(load.start.Add(arrival.At))
		underWay.Go(func() { load.perform(number) })
	}
	late := time.AfterFunc(timeout, func() {
		overloaded("responses or events are missing %v after the last request; try fewer --nodes", timeout)
	})
	underWay.Wait()
	late.Stop()
	load.mutex.Lock()
	check("reporting", output.Encode(load.result))
}

// sleepUntil blocks the thread. An idle Go program fires its timers once a millisecond, which would hand the server
// batches that real traffic does not have.
func sleepUntil(due time.Time) {
	for left := time.Until(due); left > 0; left = time.Until(due) {
		pause := syscall.NsecToTimespec(left.Nanoseconds())
		// A signal ends the sleep early, and the loop continues it.
		_ = syscall.Nanosleep(&pause, nil)
	}
}

func check(step string, err error) {
	if err != nil {
		fail("%s failed: %v", step, err)
	}
}

// checkCall is check for the calls of the load, which a cluster that has fallen behind may reject.
func checkCall(call string, err error) {
	if err == nil {
		return
	}
	code := status.Code(err)
	if known, isKnown := errors.AsType[rpctypes.EtcdError](err); isKnown {
		code = known.Code()
	}
	isLate := code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
	if isLate || code == codes.Unavailable || errors.Is(err, rpctypes.ErrTooManyRequests) {
		overloaded("%s failed: %v; try fewer --nodes", call, err)
	}
	check(call, err)
}

func overloaded(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", arguments...)
	os.Exit(3)
}

func fail(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", arguments...)
	os.Exit(1)
}
