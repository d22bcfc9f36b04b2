// Robustness runs etcd's robustness suite on kvorum or on etcd. docs/internals/robustness.md describes it.
//
// The workloads, the recording clients, the model and the checks are the suite's. This program adds the rest:
//
//	series.go    starts one process for each run, in namespaces of its own, and prints the results
//	plan.go      draws a run's shape, fault, workload and timing from its seed
//	run.go       carries out one run
//	clients.go   starts and stops the suite's clients
//	cluster/     the members' processes, and the relays between them
//	fault/       the faults that a cluster must survive, and the planted ones that the checks must catch
//	history/     the checks, and the list of persisted requests that they need
package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"kvorum/tests/etcd/robustness/history"
)

func main() {
	if err := dispatch(); err != nil {
		fmt.Fprintln(os.Stderr, "robustness:", err)
		os.Exit(1)
	}
}

func dispatch() error {
	options, err := parseOptions()
	if err != nil {
		return err
	}
	// The members' logs have UTC too.
	log.SetFlags(log.Ltime | log.Lmicroseconds | log.LUTC)
	logger, err := zap.NewDevelopment(zap.AddStacktrace(zap.PanicLevel))
	if err != nil {
		return err
	}
	switch {
	case options.recheck != "":
		return recheck(options, logger)
	case options.inside != "":
		return runInside(options, logger)
	default:
		return runSeries(options)
	}
}

// runInside carries out the one run of this process. A run that fails is no error: its outcome says so.
func runInside(options options, logger *zap.Logger) error {
	plan, err := drawPlan(options.seed, options)
	if err != nil {
		return err
	}
	log.Print(plan)
	counts, runErr := execute(plan, options, options.inside, logger)
	return writeOutcome(options.inside, counts, runErr)
}

func recheck(options options, logger *zap.Logger) error {
	recorded, err := history.Load(filepath.Join(options.recheck, historyFolder))
	if err != nil {
		return err
	}
	if err := checkHistory(recorded, options.recheck, options, logger); err != nil {
		return err
	}
	fmt.Println("linearizability, watches and reads at old revisions have passed")
	return nil
}
