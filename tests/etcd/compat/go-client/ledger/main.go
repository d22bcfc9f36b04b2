// Ledger writes and reads through each member with a client of its own, and ends at a stale read or a lost write.
//
//	ledger ENDPOINT...
//
// It takes orders on standard input, and answers each with a line:
//
//	errors N  waits for a new write and a new read through endpoint N, and prints the errors there since the last such order
//	check     stops, looks for every acknowledged write at every endpoint, and prints the numbers of writes and reads
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

const (
	pause       = 10 * time.Millisecond
	callTimeMax = 20 * time.Second
	waitTimeMax = 2 * time.Minute
)

// ledger has the acknowledged writes. Each has a key of its own.
type ledger struct {
	sync.Mutex
	revisions map[string]int64
	newest    string
}

type endpoint struct {
	*clientv3.Client
	ledger        *ledger
	writes, reads atomic.Int64
	mutex         sync.Mutex
	errors        []string
}

var keyCount atomic.Int64

func (l *ledger) last() (string, int64) {
	l.Lock()
	defer l.Unlock()
	return l.newest, l.revisions[l.newest]
}

func (e *endpoint) write(ctx context.Context) error {
	key := fmt.Sprint("ledger/", keyCount.Add(1))
	_, before := e.ledger.last()
	response, err := e.Put(ctx, key, "")
	if err != nil {
		return err
	}
	if response.Header.Revision <= before {
		log.Fatalf("%v has given %s revision %d, after %d", e.Endpoints(), key, response.Header.Revision, before)
	}
	e.ledger.Lock()
	defer e.ledger.Unlock()
	e.ledger.revisions[key] = response.Header.Revision
	if response.Header.Revision > e.ledger.revisions[e.ledger.newest] {
		e.ledger.newest = key
	}
	return nil
}

func (e *endpoint) read(ctx context.Context) error {
	key, revision := e.ledger.last()
	response, err := e.Get(ctx, key)
	if err == nil && revision > 0 && (len(response.Kvs) == 0 || response.Kvs[0].ModRevision != revision) {
		log.Fatalf("stale read: %v lacks %s of revision %d: %v", e.Endpoints(), key, revision, response)
	}
	return err
}

func (e *endpoint) repeat(stop context.Context, call func(context.Context) error, successes *atomic.Int64) {
	for ; stop.Err() == nil; time.Sleep(pause) {
		ctx, cancel := context.WithTimeout(stop, callTimeMax)
		err := call(ctx)
		cancel()
		if err == nil {
			successes.Add(1)
			continue
		}
		e.mutex.Lock()
		e.errors = append(e.errors, err.Error())
		e.mutex.Unlock()
	}
}

// takeErrors waits for two successes of each kind, since the first may have begun earlier.
func (e *endpoint) takeErrors() []string {
	writes, reads, deadline := e.writes.Load(), e.reads.Load(), time.Now().Add(waitTimeMax)
	for e.writes.Load() < writes+2 || e.reads.Load() < reads+2 {
		if time.Now().After(deadline) {
			log.Fatalf("%v does not serve", e.Endpoints())
		}
		time.Sleep(pause)
	}
	e.mutex.Lock()
	defer e.mutex.Unlock()
	errors := e.errors
	e.errors = nil
	return errors
}

func (e *endpoint) check() {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeMax)
	defer cancel()
	response, err := e.Get(ctx, "ledger/", clientv3.WithPrefix())
	if err != nil {
		log.Fatal(err)
	}
	stored := map[string]int64{}
	for _, pair := range response.Kvs {
		stored[string(pair.Key)] = pair.ModRevision
	}
	for key, revision := range e.ledger.revisions {
		if stored[key] != revision {
			log.Fatalf("lost write: %v has %s at revision %d, not %d", e.Endpoints(), key, stored[key], revision)
		}
	}
}

func main() {
	all := &ledger{revisions: map[string]int64{}, newest: "ledger/0"}
	stop, cancel := context.WithCancel(context.Background())
	defer cancel()
	// A member that returns is read at once.
	redial := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: pause, Multiplier: 1, MaxDelay: pause}, MinConnectTimeout: callTimeMax}
	var workers sync.WaitGroup
	var endpoints []*endpoint
	for _, address := range os.Args[1:] {
		options := []grpc.DialOption{grpc.WithConnectParams(redial)}
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop(), DialOptions: options})
		if err != nil {
			log.Fatal(err)
		}
		e := &endpoint{Client: client, ledger: all}
		endpoints = append(endpoints, e)
		workers.Add(2)
		go func() { e.repeat(stop, e.write, &e.writes); workers.Done() }()
		go func() { e.repeat(stop, e.read, &e.reads); workers.Done() }()
	}
	for orders := bufio.NewScanner(os.Stdin); orders.Scan() && orders.Text() != "check"; {
		var number int
		if _, err := fmt.Sscanf(orders.Text(), "errors %d", &number); err != nil {
			log.Fatal(err)
		}
		fmt.Println(strings.Join(endpoints[number].takeErrors(), "; "))
	}
	cancel()
	workers.Wait()
	var reads int64
	for _, e := range endpoints {
		e.check()
		reads += e.reads.Load()
	}
	fmt.Println(len(all.revisions), "writes,", reads, "reads")
}
