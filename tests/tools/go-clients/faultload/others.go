package main

// What other clients and an administrator do during a fault. The record does not contain their calls.

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	fillPrefix = "fill/"
	fillKeys   = 5000
	// Keys in one transaction, below the limits on operations and bytes.
	fillBatch         = 50
	floodInterval     = time.Second / 40
	leakedConnections = 300
	// A database grows in steps of up to 16 MiB.
	growMiB = 18
)

func (app *application) fill(bytes int) {
	value := strings.Repeat("f", bytes)
	for first := 0; first < fillKeys; first += fillBatch {
		var puts []clientv3.Op
		for number := first; number < first+fillBatch; number++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(fillPrefix, number), value))
		}
		insist("a write of keys", func(ctx context.Context) error {
			_, err := app.client.Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
}

func (app *application) flood(member *member) {
	client := connect(member.endpoint)
	defer client.Close()
	every(app.fault, floodInterval, func() {
		go func() {
			ctx, cancel := context.WithTimeout(app.fault, callTimeout)
			defer cancel()
			_, _ = client.Get(ctx, fillPrefix, clientv3.WithPrefix())
		}()
	})
}

func (app *application) scan(member *member) {
	client := connect(member.endpoint)
	defer client.Close()
	every(app.fault, callInterval, func() {
		_, _ = client.Get(app.fault, fmt.Sprint(fillPrefix, rand.IntN(fillKeys)))
	})
}

func (app *application) leak(member *member) {
	for range leakedConnections {
		go func() {
			client := connect(member.endpoint)
			defer client.Close()
			client.Watch(app.fault, "unused")
			<-app.fault.Done()
		}()
	}
}

func (app *application) grow() {
	value := strings.Repeat("g", 1<<20)
	for number := range growMiB {
		ctx, cancel := context.WithTimeout(app.fault, callTimeout)
		_, _ = app.members[1].client.Put(ctx, fmt.Sprint(fillPrefix, number), value)
		cancel()
	}
}

func (app *application) compactOld() {
	_, err := app.client.Compact(app.fault, app.compactedRevision+1)
	log.Printf("the compaction has returned %v", err)
}

// compactDuringFault tries until the fault ends, because the cluster may have no quorum.
func (app *application) compactDuringFault() {
	for ; app.fault.Err() == nil; time.Sleep(retryPause) {
		ctx, cancel := context.WithTimeout(app.fault, callTimeout)
		revision, err := app.compact(ctx)
		cancel()
		log.Printf("the compaction to revision %d has returned %v", revision, err)
		if err == nil {
			app.locked(func() { app.record.HasCompacted = true })
			return
		}
	}
}

// compact writes first, so that every watch without an event is behind the compacted revision.
func (app *application) compact(ctx context.Context) (revision int64, err error) {
	for range 2 {
		response, err := app.other.client.Put(ctx, "probe", "")
		if err != nil {
			return 0, err
		}
		revision = response.Header.Revision
	}
	_, err = app.other.client.Compact(ctx, revision)
	return revision, err
}

func (app *application) remove(member *member) any {
	ctx, cancel := context.WithTimeout(context.Background(), 2*callTimeout)
	defer cancel()
	_, err := app.members[1].client.MemberRemove(ctx, member.id)
	log.Printf("the removal has returned %v", err)
	if err == nil {
		member.isRemoved = true
		return nil
	}
	return err.Error()
}
