// Command faultload is the application of `make bench-faults`: one gRPC client for each way to connect to a cluster.
// It records what happens to their calls, watches, sessions and locks; tests/faults judges the record.
//
// Usage: faultload ENDPOINT...
//
// It reads one command a line, and answers each with a line of JSON:
//
//	lead N        waits for the cluster, and makes member N the leader; answers with the IDs of the members
//	move N        makes member N the leader
//	fill BYTES    writes keys with values of this size, for flood and scan
//	start N       starts the clients; those with one connection use member N
//	begin         the fault begins
//	flood N       lists the keys of fill at member N, until end
//	scan N        reads random keys of fill at member N, until end
//	leak N        opens connections with a watch at member N, until end
//	grow          writes more than a database has allocated in advance
//	compact-old   compacts one more revision of the time before the first call
//	compact       compacts to the current revision
//	abandon TTL   grants a lease that nobody renews, and observes when it expires
//	remove N      asks member 1 to remove member N; answers with the error, or null
//	end           the fault ends
//	report        waits until each member serves again, and answers with the record
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

const (
	// The default of etcdctl.
	callTimeout = 5 * time.Second
	// The limit for a step without a fault, on a busy machine.
	setupTimeout = 60 * time.Second
	retryPause   = 100 * time.Millisecond
)

// member is reached without the application's client, to prepare and to observe.
type member struct {
	index     int
	endpoint  string
	client    *clientv3.Client
	id        uint64
	isRemoved bool
}

type application struct {
	// etcd's Go client with all endpoints.
	client    *clientv3.Client
	endpoints []string
	members   []*member
	// The member of the clients that have one connection, and another one.
	sick, other *member
	// The connections of the clients under test.
	connections []*grpc.ClientConn
	ways        []*way
	// The steps that end the wait of the quiet watches and of the locks.
	wakers []func()
	// The revision before the first call, and that of the compaction before it.
	startRevision, compactedRevision int64

	// Ends with the fault.
	fault    context.Context
	endFault context.CancelFunc
	// Ends when no more calls begin.
	load     context.Context
	endLoad  context.CancelFunc
	underWay sync.WaitGroup
	// The observer of the abandoned lease.
	expiry sync.WaitGroup

	// Guards the fields below, and all that they point to.
	mutex        sync.Mutex
	record       record
	acknowledged int64
}

func main() {
	app := &application{client: connect(os.Args[1:]...), endpoints: os.Args[1:]}
	app.fault, app.endFault = context.WithCancel(context.Background())
	app.load, app.endLoad = context.WithCancel(context.Background())
	for index, endpoint := range app.endpoints {
		app.members = append(app.members, &member{index: index, endpoint: endpoint, client: connect(endpoint)})
	}
	output := json.NewEncoder(os.Stdout)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		command, argument, _ := strings.Cut(input.Text(), " ")
		number, _ := strconv.Atoi(argument)
		answer := app.execute(command, number)
		app.locked(func() { must(command, output.Encode(answer)) })
	}
}

func (app *application) execute(command string, number int) any {
	switch command {
	case "lead":
		return app.lead(app.members[number])
	case "move":
		app.move(app.members[number])
	case "fill":
		app.fill(number)
	case "start":
		app.start(number)
	case "begin":
		app.locked(func() { app.record.Began = now() })
		log.Print("the fault begins")
	case "flood":
		go app.flood(app.members[number])
	case "scan":
		go app.scan(app.members[number])
	case "leak":
		go app.leak(app.members[number])
	case "grow":
		go app.grow()
	case "compact-old":
		go app.compactOld()
	case "compact":
		go app.compactDuringFault()
	case "abandon":
		app.abandon(int64(number))
	case "remove":
		return app.remove(app.members[number])
	case "end":
		app.locked(func() { app.record.Ended = now() })
		log.Print("the fault ends")
		app.endFault()
	case "report":
		app.finish()
		return &app.record
	default:
		log.Fatalf("unknown command %q", command)
	}
	return nil
}

func (app *application) lead(next *member) []string {
	var ids []string
	for _, member := range app.members {
		insist("the start of "+member.endpoint, func(ctx context.Context) error {
			response, err := member.client.Get(ctx, "probe")
			if err == nil {
				member.id = response.Header.MemberId
			}
			return err
		})
		ids = append(ids, fmt.Sprintf("%x", member.id))
	}
	app.move(next)
	return ids
}

func (app *application) move(next *member) {
	insist("the move of the leader", func(ctx context.Context) error {
		status, err := next.client.Status(ctx, next.endpoint)
		if err != nil || status.Leader == next.id {
			return err
		}
		for _, member := range app.members {
			if member.id == status.Leader {
				_, err = member.client.MoveLeader(ctx, next.id)
				return err
			}
		}
		return fmt.Errorf("the leader is %x", status.Leader)
	})
}

func (app *application) locked(change func()) {
	app.mutex.Lock()
	defer app.mutex.Unlock()
	change()
}

func connect(endpoints ...string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	must("the creation of a client", err)
	return client
}

// insist repeats a step that no fault hinders, and exits if it does not succeed.
func insist(step string, attempt func(context.Context) error) {
	must(step, retry(setupTimeout, callTimeout, attempt))
}

// retry repeats an attempt with a timeout until it succeeds, or returns its last error after limit.
func retry(limit, timeout time.Duration, attempt func(context.Context) error) error {
	for began := time.Now(); ; time.Sleep(retryPause) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := attempt(ctx)
		cancel()
		if err == nil || time.Since(began) > limit {
			return err
		}
	}
}

// every calls step at a fixed rate until ctx ends.
func every(ctx context.Context, interval time.Duration, step func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			step()
		}
	}
}

func must(step string, err error) {
	if err != nil {
		log.Fatalf("%s failed: %v", step, err)
	}
}
