// Command token-client uses etcd's Go client with a token from a file, in both ways of docs/operate/identities.md.
//
//	token-client -endpoints URLS -cacert FILE -cert FILE -key FILE -token-file FILE once|follow
//
// "once" puts one key, with the token in Config.Token.
//
// "follow" reads the file for each request. It puts a key in a loop, watches that key, and keeps the key's lease alive. It prints
// "put" when the watch has delivered a put, and "keep-alive" for each renewal. Send SIGTERM after the first token has
// ended: it then checks new watches, and exits. Any failure ends it with code 1.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

const (
	key          = "/app/go"
	leaseSeconds = 15
	putInterval  = 100 * time.Millisecond
	// requestTimeout ends a request that hangs. It is no promise about time.
	requestTimeout = time.Minute
)

// tokenFile is the path of a token. As credentials, it sends the file's current content with each request.
type tokenFile string

func (file tokenFile) read() (string, error) {
	content, err := os.ReadFile(string(file))
	return strings.TrimSpace(string(content)), err
}

func (file tokenFile) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token, err := file.read()
	return map[string]string{"token": token}, err
}

func (tokenFile) RequireTransportSecurity() bool { return true }

func check(action string, err error) {
	if err != nil {
		log.Fatalf("cannot %s: %v", action, err)
	}
}

// put writes the key, and returns the revision.
func put(client *clientv3.Client, options ...clientv3.OpOption) int64 {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	response, err := client.Put(ctx, key, "value", options...)
	check("put", err)
	return response.Header.Revision
}

// expectEvent fails unless the next response of the watch is the one event of this revision.
func expectEvent(name string, watch clientv3.WatchChan, revision int64) {
	response := <-watch
	check("read "+name, response.Err())
	if len(response.Events) != 1 || response.Events[0].Kv.ModRevision != revision {
		log.Fatalf("%s delivered %v instead of revision %d", name, response.Events, revision)
	}
}

// openMoreWatches checks new watches after the first token has ended. A client's watches share one stream, which keeps the
// token that opened it. So only a new Watcher sends the current token.
func openMoreWatches(client *clientv3.Client, revision int64) {
	ctx := context.Background()
	response := <-client.Watch(ctx, key, clientv3.WithRev(revision))
	if err := response.Err(); err == nil || !strings.Contains(err.Error(), "invalid auth token") {
		log.Fatalf("a new watch on the old stream must be refused for its token, but its error is %v", err)
	}
	watcher := clientv3.NewWatcher(client)
	defer watcher.Close()
	expectEvent("the watch of a new Watcher", watcher.Watch(ctx, key, clientv3.WithRev(revision)), revision)
}

func follow(client *clientv3.Client) {
	ctx := context.Background()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)

	lease, err := client.Grant(ctx, leaseSeconds)
	check("grant a lease", err)
	renewals, err := client.KeepAlive(ctx, lease.ID)
	check("keep the lease alive", err)
	revision := put(client, clientv3.WithLease(lease.ID))
	watch := client.Watch(ctx, key, clientv3.WithRev(revision+1))

	for {
		select {
		case <-time.After(putInterval):
			revision = put(client, clientv3.WithLease(lease.ID))
			expectEvent("the first watch", watch, revision)
			fmt.Println("put")
		case _, isOpen := <-renewals:
			if !isOpen {
				log.Fatal("the keep-alives have ended")
			}
			fmt.Println("keep-alive")
		case <-stop:
			openMoreWatches(client, revision)
			return
		}
	}
}

func main() {
	var files transport.TLSInfo
	endpoints := flag.String("endpoints", "", "client URLs, separated by commas")
	path := flag.String("token-file", "", "file with the token")
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "CA of the members")
	flag.StringVar(&files.CertFile, "cert", "", "certificate of the client")
	flag.StringVar(&files.KeyFile, "key", "", "key of that certificate")
	flag.Parse()

	tls, err := files.ClientConfig()
	check("load the certificates", err)
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ","), TLS: tls}
	run := follow
	switch flag.Arg(0) {
	case "once":
		config.Token, err = tokenFile(*path).read()
		check("read the token", err)
		run = func(client *clientv3.Client) { put(client) }
	case "follow":
		config.DialOptions = []grpc.DialOption{grpc.WithPerRPCCredentials(tokenFile(*path))}
	default:
		log.Fatal("the argument must be once or follow")
	}
	client, err := clientv3.New(config)
	check("connect", err)
	defer client.Close()
	run(client)
}
