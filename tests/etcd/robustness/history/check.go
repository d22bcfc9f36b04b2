// Package history runs the suite's checks on the requests, responses and events that the clients have recorded.
package history

import (
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// Check names one of the suite's four checks.
type Check string

const (
	Linearizability Check = "linearizability"
	Watches         Check = "watches"
	OldRevisions    Check = "reads at old revisions"
	Hashes          Check = "hashes"
)

// Violation is the error of a check that ran to its end and found a broken guarantee.
type Violation struct {
	Check  Check
	Detail string
}

func (v *Violation) Error() string {
	return fmt.Sprintf("%s: %s", v.Check, v.Detail)
}

// History is everything that the clients of one run have seen.
type History struct {
	Clients []report.ClientReport
	// HasOneEventPerRevision is true if no request of the workload changes several keys.
	HasOneEventPerRevision bool
}

// Counts says how much a history gives the checks to look at.
type Counts struct {
	Answered         int
	UnansweredWrites int
	OldRevisionReads int
	Events           int
}

// Check checks linearizability, watches and reads at old revisions. It returns nil only if all three checks have run and
// passed. If the history is not linearizable, Check draws it in the HTML file at drawingPath.
func (h History) Check(logger *zap.Logger, timeout time.Duration, drawingPath string) error {
	persisted, clients, rebuildErr := rebuild(h.Clients)
	if rebuildErr != nil {
		// The run has failed, and the check of linearizability can show where. The check of watches would panic at the
		// first event that the incomplete list lacks.
		for index := range clients {
			clients[index].Watch = nil
		}
	}
	config := validate.Config{ExpectRevisionUnique: h.HasOneEventPerRevision}
	result := validate.ValidateAndReturnVisualize(logger, config, clients, persisted, timeout)
	if err := result.Assumptions.Error(); err != nil {
		return fmt.Errorf("the suite refuses the history: %w", err)
	}
	if linearization := result.Linearization; linearization.Status == validate.Failure {
		if err := porcupine.VisualizePath(linearization.Model, linearization.Info, drawingPath); err != nil {
			log.Printf("cannot draw the history: %v", err)
		}
	}
	if err := requireSuccess(Linearizability, result.Linearization.Result); err != nil {
		return errors.Join(err, rebuildErr)
	}
	if rebuildErr != nil {
		return rebuildErr
	}
	if err := errors.Join(requireSuccess(Watches, result.Watch), requireSuccess(OldRevisions, result.Serializable)); err != nil {
		return err
	}
	if counts := h.Counts(); counts.Events == 0 || counts.OldRevisionReads == 0 {
		return fmt.Errorf("a check had nothing to look at: %+v", counts)
	}
	return nil
}

// requireSuccess is stricter than the suite, which takes a skipped check for a pass.
func requireSuccess(check Check, result validate.Result) error {
	switch result.Status {
	case validate.Success:
		return nil
	case validate.Failure:
		return &Violation{Check: check, Detail: result.Message}
	case validate.Timeout, validate.DeadlineExceeded:
		return fmt.Errorf("the check of %s has timed out: give -recheck a longer -check-timeout", check)
	default:
		return fmt.Errorf("the suite has skipped the check of %s", check)
	}
}

// Counts counts the history's requests and events.
func (h History) Counts() Counts {
	var counts Counts
	for _, client := range h.Clients {
		counts.Events += client.WatchEventCount()
	}
	for _, call := range calls(h.Clients) {
		switch {
		case call.isAnswered():
			counts.Answered++
			if call.request.Type == model.Range && call.request.Range.Revision != 0 {
				counts.OldRevisionReads++
			}
		case call.isUnansweredWrite():
			counts.UnansweredWrites++
		}
	}
	return counts
}

// Save writes the history into a folder, in the format of the suite's reports.
func (h History) Save(folder string) error {
	traffic := &report.TrafficDetail{ExpectUniqueRevision: h.HasOneEventPerRevision}
	saved, err := report.NewTestReport(zap.NewNop(), folder, nil, traffic)
	if err != nil {
		return err
	}
	saved.SetClientReports(h.Clients)
	return saved.SaveEtcdData()
}

// Load reads a history that Save has written.
func Load(folder string) (History, error) {
	traffic, err := report.LoadTrafficDetail(folder)
	if err != nil {
		return History{}, err
	}
	clients, err := report.LoadClientReports(folder)
	return History{Clients: clients, HasOneEventPerRevision: traffic.ExpectUniqueRevision}, err
}
