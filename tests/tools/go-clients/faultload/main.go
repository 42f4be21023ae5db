// Command faultload is the application of `make bench-faults`: etcd's Go client with its default settings and all
// endpoints. It records what happens to its calls, watches and sessions; tests/faults judges the record.
//
// Usage: faultload ENDPOINT...
//
// It reads one command a line, and answers each with a line of JSON:
//
//	lead N        waits for the cluster, and makes member N the leader; answers with the IDs of the members
//	move N        makes member N the leader
//	fill BYTES    writes keys with values of this size, for flood and scan
//	start         starts the calls, the watches and the sessions
//	begin         the fault begins
//	flood N       lists the keys of fill at member N, until end
//	scan N        reads random keys of fill at member N, until end
//	leak N        opens connections with a watch at member N, until end
//	grow          writes more than a database has allocated in advance
//	compact       compacts the history before start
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
	endpoint  string
	client    *clientv3.Client
	id        uint64
	isRemoved bool
}

type application struct {
	client  *clientv3.Client
	members []*member
	// The revision before the first write.
	startRevision int64

	// Ends with the fault.
	fault    context.Context
	endFault context.CancelFunc
	// Ends when no more calls begin.
	load     context.Context
	endLoad  context.CancelFunc
	underWay sync.WaitGroup

	// Guards the fields below, and all that they point to.
	mutex        sync.Mutex
	record       record
	acknowledged int64
}

func main() {
	app := &application{client: connect(os.Args[1:]...)}
	app.fault, app.endFault = context.WithCancel(context.Background())
	app.load, app.endLoad = context.WithCancel(context.Background())
	for _, endpoint := range os.Args[1:] {
		app.members = append(app.members, &member{endpoint: endpoint, client: connect(endpoint)})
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
		app.start()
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
	case "compact":
		go app.compact()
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
		must("the start of "+member.endpoint, retry(setupTimeout, callTimeout, func(ctx context.Context) error {
			response, err := member.client.Get(ctx, "probe")
			if err == nil {
				member.id = response.Header.MemberId
			}
			return err
		}))
		ids = append(ids, fmt.Sprintf("%x", member.id))
	}
	app.move(next)
	return ids
}

func (app *application) move(next *member) {
	must("the move of the leader", retry(setupTimeout, callTimeout, func(ctx context.Context) error {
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
	}))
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
