package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"kvorum/tests/etcd/robustness/history"
)

// The files in a run's folder, beside the members' data directories and logs.
const (
	logFile       = "run.log"
	outcomeFile   = "outcome.json"
	historyFolder = "history"
	drawingFile   = "history.html"
)

// outcome is the result that a run's process leaves for the series.
type outcome struct {
	Counts history.Counts
	// Error is empty if all four checks have passed.
	Error string
	// FailedCheck is the check that has found a violation, if any.
	FailedCheck history.Check
}

// series starts each run as a process in namespaces of its own, and prints the results.
type series struct {
	options options
	// reports is the folder in which each run gets a folder.
	reports string

	mutex       sync.Mutex
	failedSeeds []uint64
	answered    int
	cpuTime     time.Duration
}

func runSeries(options options) error {
	var plans []plan
	for offset := range options.runs {
		plan, err := drawPlan(options.seed+offset, options)
		if err != nil {
			return err
		}
		plans = append(plans, plan)
	}
	if err := options.findProgram(); err != nil {
		return err
	}
	if slices.ContainsFunc(plans, func(plan plan) bool { return plan.shape.isMixed }) {
		if err := options.findRelease(); err != nil {
			return err
		}
	}
	reports, err := filepath.Abs(filepath.Join(options.targetFolder(), "robustness"))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(reports, 0o755); err != nil {
		return err
	}

	began := time.Now()
	s := series{options: options, reports: reports}
	var jobs errgroup.Group
	jobs.SetLimit(options.jobs)
	for _, plan := range plans {
		jobs.Go(func() error { return s.runIsolated(plan) })
	}
	if err := jobs.Wait(); err != nil {
		return err
	}
	fmt.Printf("%d of %d runs passed: %d answered requests, %.0f s, %.0f CPU s\n",
		len(plans)-len(s.failedSeeds), len(plans), s.answered, time.Since(began).Seconds(), s.cpuTime.Seconds())
	if len(s.failedSeeds) > 0 {
		slices.Sort(s.failedSeeds)
		return fmt.Errorf("these seeds failed: %v", s.failedSeeds)
	}
	return nil
}

// runIsolated carries out one run and reports it. It returns an error only if the run could not be started or cleaned up.
func (s *series) runIsolated(plan plan) error {
	// A new folder for each attempt, so that repeating a seed does not destroy the report of its failure.
	folder, err := os.MkdirTemp(s.reports, fmt.Sprintf("seed-%d-", plan.seed))
	if err != nil {
		return err
	}
	output, err := os.Create(filepath.Join(folder, logFile))
	if err != nil {
		return err
	}
	defer output.Close()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	arguments := []string{self, "-inside", folder, "-check-timeout", s.options.checkTimeout.String()}
	arguments = append(arguments, s.options.flagsToRepeat(plan)...)
	command := exec.Command(filepath.Join(s.options.root, ".ci/isolate"), arguments...)
	command.Stdout = output
	command.Stderr = output
	began := time.Now()
	if err := command.Start(); err != nil {
		return err
	}
	outcome := readOutcome(folder, command.Wait())
	cpuTime := command.ProcessState.UserTime() + command.ProcessState.SystemTime()

	verdict, hasPassed := judge(plan, outcome)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.answered += outcome.Counts.Answered
	s.cpuTime += cpuTime
	fmt.Printf("%s %5d requests %4d unanswered %6d events %3.0f s %4.1f CPU s  %s\n",
		plan, outcome.Counts.Answered, outcome.Counts.UnansweredWrites, outcome.Counts.Events,
		time.Since(began).Seconds(), cpuTime.Seconds(), verdict)
	if hasPassed && s.options.keepsData {
		fmt.Printf("    logs: %s\n", folder)
		return nil
	}
	if hasPassed {
		return os.RemoveAll(folder)
	}
	s.failedSeeds = append(s.failedSeeds, plan.seed)
	fmt.Printf("    report: %s\n    repeat: tests/etcd/robustness/run %s\n", folder, strings.Join(s.options.flagsToRepeat(plan), " "))
	return nil
}

// judge decides whether a run has passed. A run with a planted fault passes only if the right check has caught it.
func judge(plan plan, outcome outcome) (verdict string, hasPassed bool) {
	cause := strings.ReplaceAll(outcome.Error, "\n", "; ")
	switch {
	case plan.mustFail == "" && outcome.Error == "":
		return "passed", true
	case plan.mustFail == "":
		return "FAILED: " + cause, false
	case plan.mustFail == outcome.FailedCheck:
		return fmt.Sprintf("caught by the check of %s", plan.mustFail), true
	default:
		return fmt.Sprintf("FAILED: not caught by the check of %s: %s", plan.mustFail, cmp.Or(cause, "all checks passed")), false
	}
}

func writeOutcome(folder string, counts history.Counts, runErr error) error {
	outcome := outcome{Counts: counts}
	if runErr != nil {
		outcome.Error = runErr.Error()
	}
	if violation, ok := errors.AsType[*history.Violation](runErr); ok {
		outcome.FailedCheck = violation.Check
	}
	encoded, err := json.MarshalIndent(outcome, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(folder, outcomeFile), encoded, 0o644)
}

// readOutcome returns a failure if the run's process has not come to its end, for example after a panic.
func readOutcome(folder string, exitErr error) outcome {
	var read outcome
	encoded, readErr := os.ReadFile(filepath.Join(folder, outcomeFile))
	if err := cmp.Or(exitErr, readErr, json.Unmarshal(encoded, &read)); err != nil {
		return outcome{Error: fmt.Sprintf("the run has no outcome, see %s: %v", logFile, err)}
	}
	return read
}
