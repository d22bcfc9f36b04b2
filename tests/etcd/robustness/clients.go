package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"kvorum/tests/etcd/robustness/cluster"
	"kvorum/tests/etcd/robustness/history"
)

// workload is one of the suite's mixes of requests, at one of its rates.
type workload struct {
	name    string
	traffic traffic.Traffic
	profile traffic.KeyValue
}

// clients are the suite's recording clients of one run.
type clients struct {
	workload  workload
	endpoints []string
	logger    *zap.Logger
	// onStaleStatus is called when a member's Status shows a revision below the last compaction.
	onStaleStatus func()

	// requesters send the workload's requests until finish is closed.
	requesters *client.ClientSet
	running    sync.WaitGroup
	finish     chan struct{}

	// watchers has one client for each member, which watches all keys until it has seen lastRevision.
	watchers     *client.ClientSet
	lastRevision chan int64
	watchResult  chan error
	hasWatched   bool
}

// start starts all clients on an empty cluster.
func (c *clients) start(ctx context.Context) error {
	ids, baseTime := identity.NewIDProvider(), time.Now()
	c.requesters = client.NewSet(ids, baseTime)
	c.watchers = client.NewSet(ids, baseTime)
	c.finish = make(chan struct{})
	c.lastRevision = make(chan int64, 1)
	c.watchResult = make(chan error, 1)

	// The model needs a read of the empty store.
	err := c.retry(ctx, "read the empty store", func(ctx context.Context, reader *client.RecordingClient) error {
		_, err := reader.Get(ctx, "first")
		return err
	})
	if err != nil {
		return err
	}
	go func() {
		// The suite's watchers spin if their context is cancelled. In a failed run they end with the process.
		c.watchResult <- client.CollectClusterWatchEvents(context.WithoutCancel(ctx), client.CollectClusterWatchEventsParam{
			Lg:              c.logger,
			Endpoints:       c.endpoints,
			MaxRevisionChan: c.lastRevision,
			ClientSet:       c.watchers,
		})
	}()
	return c.startRequesters(ctx)
}

func (c *clients) startRequesters(ctx context.Context) error {
	profile := &c.workload.profile
	mix := guardedTraffic{Traffic: c.workload.traffic, onStaleStatus: c.onStaleStatus}
	requests := traffic.RunTrafficLoopParam{
		// A small burst spreads the requests over the run. The suite's would spend a second's worth before the fault.
		QPSLimiter:                         rate.NewLimiter(rate.Limit(profile.MaximalQPS), 50),
		IDs:                                c.requesters.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
		KeyStore:                           traffic.NewKeyStore(10, "key"),
		Storage:                            traffic.NewKubernetesStorage(),
		Finish:                             c.finish,
	}
	watches := traffic.RunWatchLoopParam{
		Config:     traffic.WatchDefault,
		QPSLimiter: requests.QPSLimiter,
		KeyStore:   requests.KeyStore,
		Storage:    requests.Storage,
		Finish:     c.finish,
		Logger:     c.logger,
	}
	compactions := traffic.RunCompactLoopParam{Period: traffic.CompactionDefault.Period, Finish: c.finish}
	return errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, &c.running, profile, c.endpoints, c.requesters, mix, requests),
		traffic.SimulateWatchTraffic(ctx, &c.running, &watches.Config, c.endpoints, c.requesters, mix, watches),
		traffic.SimulateCompactionTraffic(ctx, &c.running, &traffic.CompactionDefault, c.endpoints, c.requesters, mix, compactions),
	)
}

// stop ends the workload, writes a last revision, and waits until the watchers have seen it at every member.
func (c *clients) stop(ctx context.Context) error {
	close(c.finish)
	finished := make(chan error, 1)
	go func() {
		c.running.Wait()
		finished <- nil
	}()
	if err := await(ctx, finished, "a request without a deadline has not returned"); err != nil {
		return err
	}
	// An unanswered write that is still on its way must not come after the last revision.
	time.Sleep(time.Second)
	err := c.retry(ctx, "write the last revision", func(ctx context.Context, writer *client.RecordingClient) error {
		response, err := writer.Put(ctx, "last", strconv.Itoa(c.requesters.IdentityProvider().NewRequestID()))
		if err == nil {
			c.lastRevision <- response.Header.Revision
		}
		return err
	})
	if err != nil {
		return err
	}
	err = await(ctx, c.watchResult, "a watch has not reached the last revision")
	c.hasWatched = err == nil
	return err
}

// history returns what the clients have recorded. Call it after stop, or after cancelling the context of start.
func (c *clients) history() history.History {
	c.running.Wait()
	reports := c.requesters.Reports()
	if c.hasWatched {
		reports = slices.Concat(reports, c.watchers.Reports())
	}
	return history.History{Clients: reports, HasOneEventPerRevision: c.workload.traffic.ExpectUniqueRevision()}
}

// retry repeats a request on a new recording client until it succeeds.
func (c *clients) retry(ctx context.Context, goal string, send func(context.Context, *client.RecordingClient) error) error {
	sender, err := c.requesters.NewClient(c.endpoints)
	if err != nil {
		return err
	}
	return cluster.Retry(ctx, goal, func(ctx context.Context) error { return send(ctx, sender) })
}

func await(ctx context.Context, result <-chan error, complaint string) error {
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(cluster.Patience):
		return fmt.Errorf("%s within %s", complaint, cluster.Patience)
	}
}

// guardedTraffic survives a panic of the suite's compaction loop. That loop draws a revision between its last
// compaction and the revision in Status, and panics if there is none.
type guardedTraffic struct {
	traffic.Traffic
	onStaleStatus func()
}

func (g guardedTraffic) RunCompactLoop(
	ctx context.Context, compactor *client.RecordingClient, param traffic.RunCompactLoopParam,
) {
	for g.compactUntilStaleStatus(ctx, compactor, param) {
		log.Print("Status shows a revision below the last compaction")
		g.onStaleStatus()
	}
}

func (g guardedTraffic) compactUntilStaleStatus(
	ctx context.Context, compactor *client.RecordingClient, param traffic.RunCompactLoopParam,
) (isStale bool) {
	defer func() {
		cause := recover()
		isStale = strings.Contains(fmt.Sprint(cause), "invalid argument to Int63n")
		if cause != nil && !isStale {
			panic(cause)
		}
	}()
	g.Traffic.RunCompactLoop(ctx, compactor, param)
	return false
}
