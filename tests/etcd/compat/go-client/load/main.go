// Load uses a cluster through etcd's Go client while it is migrated, and checks every answer.
//
//	load [-user NAME:PASSWORD] [-pause DURATION] ENDPOINT,...
//
// It takes orders on standard input, and answers each with a line:
//
//	use ENDPOINT,...  replaces the client, as a restart of a program does
//	faults on|off     lets calls fail, or not; a wrong answer is never allowed
//	wait              returns when every worker has succeeded anew
//	compact           compacts the history that the watch has seen
//	pause             prints the longest time in ms without a write since the last such order
//	check             stops the workers, checks all keys, and prints the number of writes
//
// ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY name the files for TLS.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// callTimeMax is longer than any pause of a migration.
const callTimeMax = 40 * time.Second

// A session is a client with the calls that use it.
type session struct {
	*clientv3.Client
	calls sync.WaitGroup
}

type load struct {
	config clientv3.Config
	pause  time.Duration

	mutex   sync.Mutex
	current *session
	// A call may fail if faults were allowed at some time since it began.
	hasFaults  bool
	faultsEnd  time.Time
	isStopping bool
	// The time at which the last successful step of each worker began.
	succeeded map[string]time.Time
	// The revision of each acknowledged write, and 0 for one that failed.
	writes       map[string]int64
	lastWrite    time.Time
	longestPause time.Duration
	watched      int64
	workers      sync.WaitGroup
}

func main() {
	user := flag.String("user", "", "NAME:PASSWORD")
	pause := flag.Duration("pause", 20*time.Millisecond, "time after each step of a worker")
	flag.Parse()
	l := &load{pause: *pause, succeeded: map[string]time.Time{}, writes: map[string]int64{}, lastWrite: time.Now()}
	l.config = clientv3.Config{DialTimeout: callTimeMax, Logger: zap.NewNop()}
	l.config.Username, l.config.Password, _ = strings.Cut(*user, ":")
	if ca := os.Getenv("ETCDCTL_CACERT"); ca != "" {
		files := transport.TLSInfo{TrustedCAFile: ca, CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY")}
		l.config.TLS = must(files.ClientConfig())
	}
	l.use(flag.Arg(0))
	l.start()
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		order, argument, _ := strings.Cut(orders.Text(), " ")
		fmt.Println(l.obey(order, argument))
	}
}

func (l *load) obey(order, argument string) (answer int64) {
	switch order {
	case "use":
		l.use(argument)
	case "faults":
		l.locked(func() { l.hasFaults, l.faultsEnd = argument == "on", time.Now() })
	case "wait":
		l.wait()
	case "compact":
		l.locked(func() { answer = l.watched })
		// An etcd fails a lock that waits since before the compaction.
		l.wait()
		l.step("compaction", func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.Compact(ctx, answer)
			return err
		})
	case "pause":
		l.locked(func() { answer, l.longestPause = l.longestPause.Milliseconds(), 0 })
	case "check":
		return l.check()
	default:
		log.Fatalf("unknown order %q", order)
	}
	return answer
}

func (l *load) use(endpoints string) {
	config := l.config
	config.Endpoints = strings.Split(endpoints, ",")
	old := &session{Client: must(clientv3.New(config))}
	l.locked(func() { l.current, old = old, l.current })
	if old != nil {
		old.calls.Wait()
		_ = old.Close()
	}
}

// step runs some calls with the current client. It returns false if they failed and were allowed to.
func (l *load) step(name string, calls func(context.Context, *clientv3.Client) error) bool {
	var current *session
	l.locked(func() {
		current = l.current
		current.calls.Add(1)
	})
	defer current.calls.Done()
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeMax)
	defer cancel()
	err := calls(ctx, current.Client)
	l.locked(func() {
		if err != nil && !l.hasFaults && began.After(l.faultsEnd) {
			log.Fatalf("%s failed without a fault: %v", name, err)
		}
	})
	return err == nil
}

// repeat runs a worker until the check.
func (l *load) repeat(name string, work func() bool) {
	l.locked(func() { l.succeeded[name] = time.Time{} })
	l.workers.Go(func() {
		for isStopping := false; !isStopping; time.Sleep(l.pause) {
			began := time.Now()
			hasSucceeded := work()
			l.locked(func() {
				if isStopping = l.isStopping; hasSucceeded {
					l.succeeded[name] = began
				}
			})
		}
	})
}

func (l *load) wait() {
	since := time.Now()
	for late := "all"; late != ""; time.Sleep(l.pause) {
		if time.Since(since) > 3*callTimeMax {
			log.Fatalf("%s does not go on", late)
		}
		late = ""
		l.locked(func() {
			for name, began := range l.succeeded {
				if began.Before(since) {
					late = name
				}
			}
		})
	}
}

func (l *load) locked(work func()) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	work()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
