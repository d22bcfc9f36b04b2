package main

import (
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"

	"kvorum/tests/etcd/robustness/fault"
)

// options is the command line.
type options struct {
	seed            uint64
	runs            uint64
	jobs            int
	shape           string
	fault           string
	electionTimeout time.Duration
	isSelfTest      bool
	checkTimeout    time.Duration
	recheck         string
	keepsData       bool

	isEtcd   bool
	programs string
	release  string
	root     string
	// inside is the folder of the run, in the process that a series has started for it.
	inside string
}

func parseOptions() (options, error) {
	shapeNames := names(shapes, func(shape shape) string { return shape.name })
	faultNames := names(fault.All, func(fault fault.Fault) string { return fault.Name })
	timeouts := names(timings, func(timing timing) string { return timing.election.String() })

	var o options
	flag.Uint64Var(&o.seed, "seed", 1, "the seed of the first run; each further run has the next one")
	flag.Uint64Var(&o.runs, "runs", 0, "the number of runs (default: one for each shape, or for each planted fault)")
	flag.IntVar(&o.jobs, "jobs", 1, "the number of runs at a time")
	flag.StringVar(&o.shape, "shape", "", "use only this shape: "+shapeNames)
	flag.StringVar(&o.fault, "fault", "", "use only this fault: "+faultNames)
	flag.DurationVar(&o.electionTimeout, "election-timeout", 0, "use only this election timeout: "+timeouts)
	flag.BoolVar(&o.isSelfTest, "self-test", false, "plant faults that the checks must catch")
	flag.DurationVar(&o.checkTimeout, "check-timeout", 5*time.Minute, "the time limit for the check of linearizability")
	flag.StringVar(&o.recheck, "recheck", "", "start no run, and check the history in the report `folder` of a failed run again")
	flag.BoolVar(&o.keepsData, "keep", false, "keep the members' data and logs of passed runs too")
	flag.BoolVar(&o.isEtcd, "etcd", false, "test etcd, in the shapes that it has")
	flag.StringVar(&o.programs, "programs", "", "the `folder` with kvorum or etcd (default: target/debug, or fetch etcd)")
	flag.StringVar(&o.release, "release", "", "the `folder` with kvorum of the last release (default: build it)")
	flag.StringVar(&o.root, "root", ".", "the repository's `folder`")
	flag.StringVar(&o.inside, "inside", "", "internal: carry out one run in this `folder`")
	flag.Parse()

	switch {
	case flag.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q: see -help", flag.Arg(0))
	case o.jobs < 1:
		return o, errors.New("-jobs must be at least 1")
	case o.isSelfTest && (o.shape != "" || o.fault != "" || o.electionTimeout != 0):
		return o, errors.New("-self-test has its own shapes, faults and election timeout")
	case o.runs == 0 && o.isSelfTest:
		o.runs = uint64(len(selfTests))
	case o.runs == 0:
		o.runs = uint64(len(shapes))
	}
	return o, nil
}

// flagsToRepeat returns the flags that select exactly this plan, on the same programs.
func (o options) flagsToRepeat(plan plan) []string {
	flags := []string{"-runs", "1", "-seed", strconv.FormatUint(plan.seed, 10)}
	if o.isSelfTest {
		flags = append(flags, "-self-test")
	} else {
		flags = append(flags, "-shape", plan.shape.name, "-fault", plan.fault.Name)
		flags = append(flags, "-election-timeout", plan.timing.election.String())
	}
	if o.isEtcd {
		flags = append(flags, "-etcd")
	}
	flags = append(flags, "-programs", o.programs)
	if plan.shape.isMixed {
		flags = append(flags, "-release", o.release)
	}
	return flags
}

func names[T any](all []T, name func(T) string) string {
	var names []string
	for _, element := range all {
		names = append(names, name(element))
	}
	return strings.Join(names, ", ")
}
