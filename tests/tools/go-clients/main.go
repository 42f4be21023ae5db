// Uses a store through etcd's Go client: a put, a get, a watch and many keep-alives.
//
// It is built once for each version of the client: go.mod pins the newest one, and
// xtask/src/packaged.rs lists the module files of the others.
//
// Usage: PROGRAM ENDPOINT KEEP-ALIVES
//
// With TLS, CA_FILE names the certificate of the authority.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// Each keep-alive is a stream that the client resets when it has the response.
	callers = 20
	ttl     = 600
)

func main() {
	keepAlives, err := strconv.Atoi(os.Args[2])
	check("read the number of keep-alives", err)
	configuration := config{Endpoints: []string{os.Args[1]}, DialTimeout: 30 * time.Second}
	if file := os.Getenv("CA_FILE"); file != "" {
		roots := x509.NewCertPool()
		pem, err := os.ReadFile(file)
		check("read the CA", err)
		roots.AppendCertsFromPEM(pem)
		configuration.TLS = &tls.Config{RootCAs: roots}
	}
	client, err := connect(configuration)
	check("connect", err)
	ctx, cancel := context.WithTimeout(context.Background(), 150*time.Second)
	defer cancel()

	// The value is larger than a frame and than the first window.
	key, value := fmt.Sprint("go/", os.Getpid()), strings.Repeat("v", 200000)
	put, err := client.Put(ctx, key, value)
	check("put", err)
	got, err := client.Get(ctx, key)
	check("get", err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
		log.Fatalf("get: %d keys, expected one with the value of the put", len(got.Kvs))
	}
	events := client.Watch(ctx, key, withRev(put.Header.Revision))
	expectEvent := func(value string) {
		response := <-events
		check("watch", response.Err())
		if len(response.Events) != 1 || string(response.Events[0].Kv.Value) != value {
			log.Fatalf("watch: %d events, expected one with the value of the put", len(response.Events))
		}
	}
	expectEvent(value)

	lease, err := client.Grant(ctx, ttl)
	check("grant", err)
	var group sync.WaitGroup
	for caller := 0; caller < callers; caller++ {
		group.Add(1)
		go func() {
			defer group.Done()
			for call := 0; call < keepAlives/callers; call++ {
				renewed, err := client.KeepAliveOnce(ctx, lease.ID)
				check("keep-alive", err)
				if renewed.TTL != ttl {
					log.Fatalf("keep-alive: TTL %d, expected %d", renewed.TTL, ttl)
				}
			}
		}()
	}
	group.Wait()

	_, err = client.Put(ctx, key, "last")
	check("put", err)
	expectEvent("last")
}

func check(step string, err error) {
	if err != nil {
		log.Fatalf("%s: %v", step, err)
	}
}
