// Command bench loads a cluster with etcd's Go client, and prints the rate and the latencies as one JSON object.
//
// Each connection has one endpoint, in turn. Keys are chosen at random, and all values differ. The line "ready" comes
// first, when the measured load begins. The variables of etcdctl name the certificates for TLS.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The compaction of the mix can stall an etcd on two cores for over a minute.
const requestTimeout = 10 * time.Minute

var (
	endpoints   = flag.String("endpoints", "", "client endpoints, separated by commas")
	operation   = flag.String("operation", "put", "put, get, list, or fill to put each key once; mix or fill-mix for Kubernetes; see also pods.go and logins.go")
	clients     = flag.Int("clients", 100, "requests in flight")
	connections = flag.Int("conns", 12, "connections")
	keyCount    = flag.Int("keys", 100_000, "number of keys")
	valueBytes  = flag.Int("value-bytes", 256, "length of a value")
	duration    = flag.Duration("duration", 5*time.Second, "duration of the load")
	total       = flag.Int("total", 0, "number of operations, in place of a duration")
	rate        = flag.Int("rate", 0, "operations a second; 0 for as many as are answered")
	isUntilEOF  = flag.Bool("until-eof", false, "run until standard input is closed, in place of a duration")
	user        = flag.String("user", "", "NAME:PASSWORD with which each connection logs in")
)

// inputClosedAt is the time at which standard input was closed; nil before.
var inputClosedAt atomic.Pointer[time.Time]

// A load is the work of all workers.
type load struct {
	// worker returns the function that does one operation of a worker. Operations are numbered across all workers.
	worker func(client *clientv3.Client, number int) func(ctx context.Context, index int) error
	// finish waits for the work beside the operations, if there is any.
	finish func()
}

var loads = map[string]func(connected []*clientv3.Client) load{
	"put": puts, "get": gets, "list": lists, "fill": fill, "mix": mix, "fill-mix": fillMix,
	"fill-pods": fillPods, "put-pods": putPods, "page-pods": pagePods, "list-pods": listPods, "watch-pods": watchPods,
	"add-users": addUsers, "first-login": firstLogins, "repeated-login": repeatedLogins, "get-put": getsAndPuts,
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// work does one operation after the other, and returns their latencies. With a rate, a latency counts from the time at
// which the operation was due, so a stall counts for all operations that it delays.
func work(operate func(context.Context, int) error, number int, began time.Time) (latencies []time.Duration) {
	for index := number; index < *total || *total == 0 && (*isUntilEOF || time.Since(began) < *duration); index += *clients {
		due := time.Now()
		if *rate > 0 {
			due = began.Add(time.Duration(index) * time.Second / time.Duration(*rate))
			time.Sleep(time.Until(due))
		}
		// Operations that were due before the end still run, or a stall at the end would not count.
		if closedAt := inputClosedAt.Load(); closedAt != nil && due.After(*closedAt) {
			break
		}
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		must(operate(ctx, index))
		cancel()
		latencies = append(latencies, time.Since(due))
	}
	return latencies
}

func connect() (connected []*clientv3.Client) {
	var config clientv3.Config
	config.Username, config.Password, _ = strings.Cut(*user, ":")
	// The loads of logins connect without a user, so the first request is refused. The client would log each refusal.
	isRefusalExpected := strings.HasSuffix(*operation, "-login")
	if isRefusalExpected {
		config.Logger = zap.NewNop()
	}
	if ca := os.Getenv("ETCDCTL_CACERT"); ca != "" {
		files := transport.TLSInfo{TrustedCAFile: ca, CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY")}
		secure, err := files.ClientConfig()
		must(err)
		config.TLS = secure
	}
	all := strings.Split(*endpoints, ",")
	for number := range *connections {
		config.Endpoints = []string{all[number%len(all)]}
		client, err := clientv3.New(config)
		must(err)
		// The first request would otherwise pay for the handshake.
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		_, err = client.Get(ctx, "ready")
		cancel()
		if !isRefusalExpected || !errors.Is(err, rpctypes.ErrUserEmpty) {
			must(err)
		}
		connected = append(connected, client)
	}
	return connected
}

func report(latencies []time.Duration, elapsed time.Duration) {
	slices.Sort(latencies)
	count := len(latencies)
	must(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"operations": count,
		"rate":       float64(count) / elapsed.Seconds(),
		"retries":    retryCount.Load(),
		"p50":        latencies[count/2].Microseconds(),
		"p99":        latencies[count*99/100].Microseconds(),
	}))
}

func main() {
	flag.Parse()
	prepare := loads[*operation]
	if *endpoints == "" || prepare == nil || min(*clients, *connections, *keyCount, *batch) < 1 || *keyCount < *clients {
		flag.Usage()
		os.Exit(2)
	}
	connected := connect()
	chosen := prepare(connected)
	fmt.Println("ready")
	if *isUntilEOF {
		go func() {
			io.Copy(io.Discard, os.Stdin)
			inputClosedAt.Store(new(time.Now()))
		}()
	}
	ofWorkers, began := make([][]time.Duration, *clients), time.Now()
	var workers sync.WaitGroup
	for number := range ofWorkers {
		operate := chosen.worker(connected[number%len(connected)], number)
		workers.Go(func() { ofWorkers[number] = work(operate, number, began) })
	}
	workers.Wait()
	elapsed := time.Since(began)
	if chosen.finish != nil {
		chosen.finish()
	}
	report(slices.Concat(ofWorkers...), elapsed)
}
