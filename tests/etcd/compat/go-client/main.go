// A round of calls by etcd's own Go client: `go-client HOST:PORT,...`, with the client endpoints of all members.
//
// It ends with a message and exit code 1 at the first wrong answer. On etcd 3.5 streamed ranges are left out.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// roundTimeout ends the round on a server that does not answer.
const roundTimeout = 2 * time.Minute

// round is what every step needs.
type round struct {
	context.Context
	*clientv3.Client
	endpoints []string
	isOld     bool // the server is etcd 3.5
}

// step names what runs, for the message of a failure.
var step = "connect"

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go-client HOST:PORT[,HOST:PORT...]")
		os.Exit(2)
	}
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	endpoints := strings.Split(os.Args[1], ",")
	client := connect(endpoints...)
	defer client.Close()
	status, err := client.Status(ctx, endpoints[0])
	succeeds(err)
	r := &round{ctx, client, endpoints, strings.HasPrefix(status.Version, "3.5.")}
	for _, one := range []struct {
		name string
		run  func(*round)
	}{
		{"puts and gets", putsAndGets},
		{"ranges", ranges},
		{"streamed ranges", streamedRanges},
		{"deletes", deletes},
		{"transactions", transactions},
		{"errors", wrongRequests},
		{"leases", leases},
		{"keep-alive", keepAlive},
		{"watches", watches},
		{"watch progress", watchProgress},
		{"compaction", compaction},
		{"locks", locks},
		{"elections", elections},
		{"software transactions", softwareTransactions},
		{"maintenance", maintenance},
		{"members", members},
		{"endpoints", spellings},
		{"cancelled calls", cancelledCalls},
	} {
		step = one.name
		one.run(r)
	}
	fmt.Printf("go.etcd.io/etcd/client/v3 on %s: passed\n", os.Args[1])
}

// connect makes a client; it connects with its first call.
func connect(endpoints ...string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, DialTimeout: 10 * time.Second, Logger: zap.NewNop(), TLS: certificates(),
	})
	succeeds(err)
	return client
}

// scheme is that of the members' URLs.
func scheme() string {
	if os.Getenv("COMPAT_TLS") != "" {
		return "https"
	}
	return "http"
}

// certificates reads the files in the folder COMPAT_TLS. Without it the client does not use TLS.
func certificates() *tls.Config {
	folder := os.Getenv("COMPAT_TLS")
	if folder == "" {
		return nil
	}
	own, err := tls.LoadX509KeyPair(folder+"/client.pem", folder+"/client-key.pem")
	succeeds(err)
	authority, err := os.ReadFile(folder + "/ca.pem")
	succeeds(err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	return &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: trusted}
}

// fail ends the round.
func fail(format string, values ...any) {
	fmt.Fprintf(os.Stderr, "go-client: %s: %s\n", step, fmt.Sprintf(format, values...))
	os.Exit(1)
}

// succeeds ends the round if a call has failed.
func succeeds(err error) {
	if err != nil {
		fail("a call failed: %v", err)
	}
}

// failsWith ends the round unless a call has failed with that error.
func failsWith(err, want error) {
	if !errors.Is(err, want) {
		fail("the error is %v, not %v", err, want)
	}
}

// equal ends the round unless two values are the same.
func equal[T any](what string, got, want T) {
	if !reflect.DeepEqual(got, want) {
		fail("%s: %v, not %v", what, got, want)
	}
}

// next takes the next value from a channel; the round ends if none comes or the channel is closed.
func next[T any](r *round, what string, values <-chan T) T {
	select {
	case value, isOpen := <-values:
		if !isOpen {
			fail("%s: the channel is closed", what)
		}
		return value
	case <-time.After(15 * time.Second):
		fail("%s: nothing comes", what)
	case <-r.Done():
		fail("%s: %v", what, r.Err())
	}
	panic("unreachable")
}

// closes ends the round unless a channel is closed soon; what still comes on it is dropped.
func closes[T any](r *round, what string, values <-chan T) {
	late := time.After(15 * time.Second)
	for {
		select {
		case _, isOpen := <-values:
			if !isOpen {
				return
			}
		case <-late:
			fail("%s: the channel stays open", what)
		}
	}
}
