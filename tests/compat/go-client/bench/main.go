// Command bench puts or gets keys with etcd's Go client, and prints the rate and the latencies as one JSON object.
//
// Each connection has one endpoint, in turn. Keys are chosen at random, and all values differ.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const requestTimeout = 30 * time.Second

var (
	endpoints   = flag.String("endpoints", "", "client endpoints, separated by commas")
	operation   = flag.String("operation", "put", "put, get, or fill to put each key once")
	clients     = flag.Int("clients", 100, "requests in flight")
	connections = flag.Int("conns", 12, "connections")
	keyCount    = flag.Int("keys", 100_000, "number of keys")
	valueBytes  = flag.Int("value-bytes", 256, "length of a value")
	duration    = flag.Duration("duration", 5*time.Second, "duration of the load")
)

// work sends one request after the other until `end`, and returns their latencies.
func work(client *clientv3.Client, number int, end time.Time) (latencies []time.Duration) {
	random, value := rand.NewChaCha8([32]byte{byte(number), byte(number >> 8)}), make([]byte, *valueBytes)
	isFill := *operation == "fill"
	for index := number; isFill && index < *keyCount || !isFill && time.Now().Before(end); index += *clients {
		key := index
		if !isFill {
			key = rand.N(*keyCount)
		}
		began := time.Now()
		if err := send(client, fmt.Sprintf("key/%08d", key), random, value); err != nil {
			log.Fatal(err)
		}
		latencies = append(latencies, time.Since(began))
	}
	return latencies
}

func send(client *clientv3.Client, key string, random *rand.ChaCha8, value []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if *operation == "get" {
		answer, err := client.Get(ctx, key)
		if err == nil && answer.Count != 1 {
			return fmt.Errorf("%s is missing: fill the store first", key)
		}
		return err
	}
	if _, err := random.Read(value); err != nil {
		return err
	}
	_, err := client.Put(ctx, key, string(value))
	return err
}

func connect() (connected []*clientv3.Client) {
	all := strings.Split(*endpoints, ",")
	for number := range *connections {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{all[number%len(all)]}})
		if err != nil {
			log.Fatal(err)
		}
		connected = append(connected, client)
	}
	return connected
}

func main() {
	flag.Parse()
	if *endpoints == "" || !slices.Contains([]string{"put", "get", "fill"}, *operation) || min(*clients, *connections, *keyCount) < 1 {
		flag.Usage()
		os.Exit(2)
	}
	connected, ofClients, began := connect(), make([][]time.Duration, *clients), time.Now()
	var workers sync.WaitGroup
	for number := range ofClients {
		workers.Go(func() { ofClients[number] = work(connected[number%len(connected)], number, began.Add(*duration)) })
	}
	workers.Wait()
	seconds, latencies := time.Since(began).Seconds(), slices.Concat(ofClients...)
	slices.Sort(latencies)
	count := len(latencies)
	figures := map[string]any{
		"operations": count,
		"rate":       float64(count) / seconds,
		"p50":        latencies[count/2].Microseconds(),
		"p99":        latencies[count*99/100].Microseconds(),
	}
	if err := json.NewEncoder(os.Stdout).Encode(figures); err != nil {
		log.Fatal(err)
	}
}
