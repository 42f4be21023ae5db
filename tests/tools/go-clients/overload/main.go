// Command overload updates Leases at a fixed rate next to a runaway or a flood, for `bench-etcd size --only overload`.
// It uses etcd's Go client, or an API server of Kubernetes, and prints its result as JSON.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The time in which a leader of Kubernetes must renew its Lease.
	callTimeout = 10 * time.Second
	// The pause of a controller after an error.
	retryPause = 20 * time.Millisecond
	// A runaway goes on for this long after its first error, or in all for runawayTimeMax.
	runawayTime     = 15 * time.Second
	runawayTimeMax  = 4 * time.Minute
	recoveryTimeMax = 60 * time.Second
	leases          = 100
)

// store is what the clients write to. Each client has a number.
type store interface {
	renew(ctx context.Context, lease int) error
	write(ctx context.Context, client int, object int64, value string) error
	deleteAll(ctx context.Context) error
}

type result struct {
	FailedPercent, P99Ms, WritesPerSecond float64
	// From the end of the clean-up to the next new object; absent if there is none.
	RecoverySeconds *float64
	// The first error of the load, and of a Lease.
	LoadError, LeaseError string
}

func main() {
	endpoints := flag.String("endpoints", "", "members, separated by commas")
	server := flag.String("api-server", "", "URL of an API server, in place of the members")
	tokens := flag.String("tokens", "", "the --token-auth-file of that server")
	kind := flag.String("load", "none", "none, runaway, flood or lists")
	clients := flag.Int("clients", 0, "number of clients of the load")
	objects := flag.Int64("objects", 1<<62, "number of objects that they write in turn")
	size := flag.Int("bytes", 0, "size of each")
	rate := flag.Int("rate", 20, "updates of Leases a second")
	duration := flag.Duration("time", runawayTimeMax, "duration")
	flag.Parse()

	var target store
	var members *cluster
	if *server != "" {
		target = connectToAPIServer(*server, *tokens)
	} else {
		members = connect(strings.Split(*endpoints, ","), *clients)
		target = members
	}
	// The Leases are older than the overload, so the members have seen how long a write usually takes.
	if *clients > 0 {
		before, cancel := context.WithTimeout(context.Background(), time.Second)
		renewLeases(before, target, *rate, &result{})
		cancel()
	}
	running, stop := context.WithTimeout(context.Background(), *duration)
	defer stop()
	var figures result
	var sent, written atomic.Int64
	var firstError sync.Once
	var load sync.WaitGroup
	value := randomText(*size)
	if *kind == "runaway" && members != nil {
		go members.compact()
	}
	began := time.Now()
	for client := range *clients {
		load.Go(func() {
			for running.Err() == nil {
				err := within(running, func(ctx context.Context) error {
					if *kind == "lists" {
						return members.list(ctx, client)
					}
					return target.write(ctx, client, sent.Add(1)%*objects, value)
				})
				if err == nil {
					written.Add(1)
				} else if running.Err() == nil {
					firstError.Do(func() {
						figures.LoadError = err.Error()
						if *kind == "runaway" {
							time.AfterFunc(runawayTime, stop)
						}
					})
					time.Sleep(retryPause)
				}
			}
		})
	}
	var took time.Duration
	load.Go(func() { <-running.Done(); took = time.Since(began) })
	renewLeases(running, target, *rate, &figures)
	load.Wait()
	figures.WritesPerSecond = float64(written.Load()) / took.Seconds()
	if *kind == "runaway" {
		figures.RecoverySeconds = cleanUp(target, value)
	}
	check("reporting", json.NewEncoder(os.Stdout).Encode(figures))
}

// renewLeases begins each update at its time, whether or not the earlier ones have ended. A failed one counts as
// callTimeout.
func renewLeases(running context.Context, target store, rate int, figures *result) {
	var mutex sync.Mutex
	var latencies []time.Duration
	var underWay sync.WaitGroup
	failed := 0
	began := time.Now()
	for number := 0; running.Err() == nil; number++ {
		due := began.Add(time.Duration(number) * time.Second / time.Duration(rate))
		time.Sleep(time.Until(due))
		underWay.Go(func() {
			err := within(context.Background(), func(ctx context.Context) error { return target.renew(ctx, number%leases) })
			took := time.Since(due)
			mutex.Lock()
			defer mutex.Unlock()
			if err != nil {
				if failed++; failed == 1 {
					figures.LeaseError = err.Error()
				}
				took = callTimeout
			}
			latencies = append(latencies, took)
		})
	}
	underWay.Wait()
	slices.Sort(latencies)
	figures.FailedPercent = 100 * float64(failed) / float64(len(latencies))
	figures.P99Ms = latencies[len(latencies)*99/100].Seconds() * 1e3
}

// cleanUp deletes the objects of the runaway, and returns the seconds until it can write a new one.
func cleanUp(target store, value string) *float64 {
	deleting, cancel := context.WithTimeout(context.Background(), runawayTimeMax)
	defer cancel()
	for target.deleteAll(deleting) != nil && deleting.Err() == nil {
		time.Sleep(retryPause)
	}
	for began := time.Now(); time.Since(began) < recoveryTimeMax; time.Sleep(10 * retryPause) {
		if within(context.Background(), func(ctx context.Context) error { return target.write(ctx, 0, 0, value) }) == nil {
			return new(time.Since(began).Seconds())
		}
	}
	return nil
}

func within(parent context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(parent, callTimeout)
	defer cancel()
	return call(ctx)
}

func randomText(size int) string {
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(rand.Text())
	}
	return text.String()[:size]
}

func check(step string, err error) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s failed: %v\n", step, err)
		os.Exit(1)
	}
}
