package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"

	"kvorum/tests/etcd/robustness/fault"
	"kvorum/tests/etcd/robustness/history"
)

// plan is everything that a seed decides before a run starts.
type plan struct {
	seed     uint64
	shape    shape
	fault    fault.Fault
	workload workload
	timing   timing
	// hasPeerTLS is true if the members encrypt the connections between them.
	hasPeerTLS bool
	// mustFail is the check that must catch a planted fault. It is empty for any other fault.
	mustFail history.Check
}

// shape is a kind of cluster.
type shape struct {
	name        string
	voters      int
	hasObserver bool
	hasWitness  bool
	// isMixed is true if some members run the last release.
	isMixed bool
	delayed delayedLinks
}

// delayedLinks selects the links that have a latency during the whole run.
type delayedLinks int

const (
	noLinks delayedLinks = iota
	allLinks
	// linksToLeader lets followers commit well before the first leader does.
	linksToLeader
)

// timing has the members' --heartbeat-interval and --election-timeout.
type timing struct {
	heartbeat time.Duration
	election  time.Duration
}

var (
	single  = shape{name: "one", voters: 1}
	three   = shape{name: "three", voters: 3}
	delayed = shape{name: "delayed", voters: 3, delayed: allLinks}

	shapes = []shape{
		single,
		three,
		{name: "five", voters: 5},
		{name: "observer", voters: 3, hasObserver: true},
		{name: "witness", voters: 2, hasWitness: true},
		{name: "mixed", voters: 3, isMixed: true},
		delayed,
		{name: "far-leader", voters: 3, delayed: linksToLeader},
	}

	defaultTiming = timing{heartbeat: 100 * time.Millisecond, election: time.Second}

	// The timings other than the default are those of the suite.
	timings = []timing{
		defaultTiming,
		{heartbeat: 29 * time.Millisecond, election: 271 * time.Millisecond},
		{heartbeat: 101 * time.Millisecond, election: 521 * time.Millisecond},
		{heartbeat: 100 * time.Millisecond, election: 2 * time.Second},
	}

	puts = workload{name: "puts", traffic: traffic.EtcdPut, profile: traffic.KeyValueMedium}

	workloads = []workload{
		{name: "fast-puts", traffic: traffic.EtcdPut, profile: traffic.KeyValueHigh},
		{name: "leases", traffic: traffic.EtcdPutDeleteLease, profile: traffic.KeyValueMedium},
		{name: "kubernetes", traffic: traffic.Kubernetes, profile: traffic.KeyValueMedium},
		{name: "fast-kubernetes", traffic: traffic.Kubernetes, profile: traffic.KeyValueHigh},
	}

	// selfTests has a planted fault for each check.
	selfTests = []plan{
		{fault: fault.StaleRead, shape: delayed, mustFail: history.Linearizability},
		{fault: fault.DroppedEvent, shape: three, mustFail: history.Watches},
		{fault: fault.RevertedDisk, shape: single, mustFail: history.Linearizability},
		{fault: fault.WrongOldRevision, shape: single, mustFail: history.OldRevisions},
		{fault: fault.WrongHash, shape: three, mustFail: history.Hashes},
	}
)

// drawPlan returns the plan of a seed, within the limits that the options set.
func drawPlan(seed uint64, options options) (plan, error) {
	if options.isSelfTest {
		return selfTestPlan(seed), nil
	}
	faultsOf := func(shape shape) []fault.Fault {
		return filter(fault.All, func(fault fault.Fault) bool {
			return shape.allows(fault) && (options.fault == "" || options.fault == fault.Name)
		})
	}
	shapes := filter(shapes, func(shape shape) bool {
		isChosen := options.shape == "" || options.shape == shape.name
		return isChosen && len(faultsOf(shape)) > 0 && (!options.isEtcd || shape.worksOnEtcd())
	})
	if len(shapes) == 0 {
		return plan{}, fmt.Errorf("no run has the shape %q and the fault %q: see -help", options.shape, options.fault)
	}
	timings := filter(timings, func(timing timing) bool {
		return options.electionTimeout == 0 || options.electionTimeout == timing.election
	})
	if len(timings) == 0 {
		return plan{}, fmt.Errorf("no run has the election timeout %s: see -help", options.electionTimeout)
	}

	// Consecutive seeds take the shapes in turn, so that a short series covers all of them.
	drawn := plan{seed: seed, shape: shapes[seed%uint64(len(shapes))]}
	random := rand.New(rand.NewPCG(seed, 0))
	drawn.fault = pick(random, faultsOf(drawn.shape))
	drawn.workload = pick(random, workloads)
	drawn.timing = pick(random, timings)
	drawn.hasPeerTLS = drawn.fault.NeedsPeerTLS || pick(random, []bool{false, true})
	return drawn, nil
}

// selfTestPlan gives consecutive seeds the planted faults in turn.
func selfTestPlan(seed uint64) plan {
	planted := selfTests[seed%uint64(len(selfTests))]
	planted.seed = seed
	planted.workload = puts
	planted.timing = defaultTiming
	return planted
}

func (p plan) String() string {
	transport := "tcp"
	if p.hasPeerTLS {
		transport = "tls"
	}
	return fmt.Sprintf("seed %-4d %-10s %-18s %-15s %4d ms %s",
		p.seed, p.shape.name, p.fault.Name, p.workload.name, p.timing.election.Milliseconds(), transport)
}

func (s shape) allows(fault fault.Fault) bool {
	return s.voters >= fault.VotersMin && (s.isMixed || !fault.NeedsRelease)
}

func (s shape) worksOnEtcd() bool {
	return !s.hasObserver && !s.hasWitness && !s.isMixed
}

// pick draws exactly one number, so that narrowing one choice does not change the others.
func pick[T any](random *rand.Rand, choices []T) T {
	return choices[random.Uint64()%uint64(len(choices))]
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(element T) bool { return !keep(element) })
}
