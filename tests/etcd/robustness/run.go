package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"

	"kvorum/tests/etcd/robustness/cluster"
	"kvorum/tests/etcd/robustness/fault"
	"kvorum/tests/etcd/robustness/history"
)

const (
	// Before and after the fault, clients work for calmDuration and then for calmRevisions. Counting revisions replaces
	// the suite's minimum request rate, which a busy machine misses.
	calmDuration  = 500 * time.Millisecond
	calmRevisions = 50

	latencyMin = 10 * time.Millisecond
	latencyMax = 40 * time.Millisecond
)

// run is one cluster, one workload and one fault. It needs a process and a network namespace to itself.
type run struct {
	plan    plan
	options options
	folder  string
	logger  *zap.Logger
	random  *rand.Rand
	// abort cancels the run's context, with the reason.
	abort context.CancelCauseFunc
}

// execute carries out a plan, and leaves the members' data and logs in the folder. A failed run also leaves its history.
func execute(plan plan, options options, folder string, logger *zap.Logger) (history.Counts, error) {
	ctx, abort := context.WithCancelCause(context.Background())
	defer abort(nil)
	r := run{
		plan:    plan,
		options: options,
		folder:  folder,
		logger:  logger,
		random:  rand.New(rand.NewPCG(plan.seed, 1)),
		abort:   abort,
	}
	members := cluster.New(r.clusterOptions())
	defer members.Close()
	target, err := r.startCluster(ctx, members)
	if err != nil {
		return history.Counts{}, err
	}

	clients := r.newClients(target)
	err = r.exercise(ctx, target, clients)
	members.Close()
	// A crash counts even if it came too late to fail a step.
	err = cmp.Or(context.Cause(ctx), err)
	abort(nil)

	recorded := clients.history()
	// A broken guarantee also explains other failures, so the history is checked whenever it is complete.
	if clients.hasWatched {
		err = errors.Join(checkHistory(recorded, folder, options, logger), err)
	}
	if err != nil {
		err = errors.Join(err, recorded.Save(filepath.Join(folder, historyFolder)))
	}
	return recorded.Counts(), err
}

func (r *run) clusterOptions() cluster.Options {
	programs := slices.Repeat([]string{r.options.program()}, r.plan.shape.voters)
	if r.plan.shape.isMixed {
		// The last release runs on a minority or on a majority.
		for _, index := range r.random.Perm(len(programs))[:1+r.random.IntN(len(programs)-1)] {
			programs[index] = r.options.releasedProgram()
		}
	}
	flags := []string{
		fmt.Sprintf("--heartbeat-interval=%d", r.plan.timing.heartbeat.Milliseconds()),
		fmt.Sprintf("--election-timeout=%d", r.plan.timing.election.Milliseconds()),
		fmt.Sprintf("--compaction-batch-limit=%d", pick(r.random, []int{10, 100, 1000})),
		"--watch-progress-notify-interval=100ms",
	}
	return cluster.Options{
		Folder:      r.folder,
		Programs:    programs,
		HasObserver: r.plan.shape.hasObserver,
		HasWitness:  r.plan.shape.hasWitness,
		HasPeerTLS:  r.plan.hasPeerTLS,
		Flags:       append(flags, r.plan.fault.Flags...),
		OnCrash:     r.abort,
	}
}

func (r *run) startCluster(ctx context.Context, members *cluster.Cluster) (*fault.Target, error) {
	if err := members.Start(ctx); err != nil {
		return nil, err
	}
	if err := r.delayLinks(ctx, members); err != nil {
		return nil, err
	}
	target := &fault.Target{
		Cluster:         members,
		Random:          r.random,
		ElectionTimeout: r.plan.timing.election,
		Program:         r.options.program(),
		Release:         r.options.releasedProgram(),
	}
	var err error
	if r.plan.mustFail != "" {
		target.Proxy, err = fault.StartProxy(members.Members)
	}
	return target, err
}

func (r *run) delayLinks(ctx context.Context, members *cluster.Cluster) error {
	var receivers []*cluster.Member
	switch r.plan.shape.delayed {
	case noLinks:
		return nil
	case allLinks:
		receivers = members.Members
	case linksToLeader:
		leader, err := members.Leader(ctx)
		if err != nil {
			return err
		}
		receivers = []*cluster.Member{leader}
	}
	for _, receiver := range receivers {
		for _, sender := range members.Others(receiver) {
			latency := latencyMin + time.Duration(r.random.Int64N(int64(latencyMax-latencyMin)))
			members.Network.SetLatency(cluster.Link{From: sender, To: receiver}, latency)
		}
	}
	// A request at a follower takes two round trips.
	traffic.RequestTimeout += 4 * latencyMax
	return nil
}

func (r *run) newClients(target *fault.Target) *clients {
	clients := &clients{workload: r.plan.workload, endpoints: target.Endpoints(), logger: r.logger}
	if target.Proxy != nil {
		clients.endpoints = target.Proxy.Endpoints
	}
	clients.onStaleStatus = func() {
		// A joining member of kvorum 0.4.0 has this bug, and a reverted disk has the same effect.
		if !r.plan.shape.isMixed && r.plan.mustFail == "" {
			r.abort(errors.New("a member's Status shows a revision below the last compaction"))
		}
	}
	return clients
}

// exercise runs the workload, injects the fault in the middle, and compares the members' hashes at the end.
func (r *run) exercise(ctx context.Context, target *fault.Target, clients *clients) error {
	calm := func(ctx context.Context) error {
		time.Sleep(calmDuration)
		return target.AwaitRevisions(ctx, calmRevisions)
	}
	steps := []struct {
		name string
		do   func(context.Context) error
	}{
		{"starting the clients", clients.start},
		{"before the fault", calm},
		{"injecting " + r.plan.fault.Name, func(ctx context.Context) error { return r.plan.fault.Inject(target, ctx) }},
		{"recovering", target.AwaitReady},
		{"after the fault", calm},
		{"stopping the clients", clients.stop},
		{"comparing hashes", func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, cluster.Patience)
			defer cancel()
			return history.CheckHashes(ctx, clients.endpoints)
		}},
	}
	for _, step := range steps {
		log.Print(step.name)
		if err := step.do(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil
}

func checkHistory(recorded history.History, folder string, options options, logger *zap.Logger) error {
	return recorded.Check(logger, options.checkTimeout, filepath.Join(folder, drawingFile))
}
