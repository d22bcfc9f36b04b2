package history

import (
	"math"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// evidence is what the clients have seen of one revision.
type evidence struct {
	// writes are the answered transactions that claim to have created the revision. There should be at most one.
	writes []*call
	// revokes are the answered revocations of leases that carry the revision. Their responses do not say whether they
	// have deleted a key, and so created the revision.
	revokes []*call
	// reads are the answered calls that have read the store at the revision, and have not changed it.
	reads  []*call
	events []model.WatchEvent
	// existedAt is the time of the first response with this revision or a later one.
	existedAt int64
}

// collectEvidence returns the evidence for each revision up to the newest that a client has seen, indexed by revision.
func collectEvidence(calls []*call, clients []report.ClientReport) []*evidence {
	var revisions []*evidence
	at := func(revision int64) *evidence {
		for int64(len(revisions)) <= revision {
			revisions = append(revisions, &evidence{existedAt: math.MaxInt64})
		}
		return revisions[revision]
	}
	for _, call := range calls {
		// Errors and the responses to compactions have no revision.
		if call.response.Revision <= 0 {
			continue
		}
		seen := at(call.response.Revision)
		seen.existedAt = min(seen.existedAt, call.returnedAt)
		switch {
		case call.hasWritten():
			seen.writes = append(seen.writes, call)
		case call.request.Type == model.LeaseRevoke:
			seen.revokes = append(seen.revokes, call)
		case call.request.Type == model.Range && call.request.Range.Revision > 0:
			old := at(call.request.Range.Revision)
			old.reads = append(old.reads, call)
		case call.request.Type == model.Range || call.request.Type == model.Txn:
			seen.reads = append(seen.reads, call)
		}
	}
	for _, client := range clients {
		for _, watch := range client.Watch {
			for _, response := range watch.Responses {
				for _, event := range response.Events {
					seen := at(event.Revision)
					seen.events = append(seen.events, event)
				}
			}
		}
	}
	for revision := len(revisions) - 2; revision >= 0; revision-- {
		revisions[revision].existedAt = min(revisions[revision].existedAt, revisions[revision+1].existedAt)
	}
	return revisions
}

// contradictions counts the responses and events that do not fit, if the revision has changed the store from before to after.
func (e *evidence) contradictions(before, after model.EtcdState) int {
	count := 0
	for _, write := range e.writes {
		if !isResponseExpected(before, write) {
			count++
		}
	}
	for _, read := range e.reads {
		if !isResponseExpected(after, read) {
			count++
		}
	}
	for _, event := range e.events {
		if !isEventExpected(before, after, event) {
			count++
		}
	}
	return count
}

func isResponseExpected(state model.EtcdState, call *call) bool {
	_, expected := state.Step(call.request)
	// A read at an old revision carries the newest revision in its header.
	expected.Revision = call.response.Revision
	return model.Match(expected, call.response)
}

func isEventExpected(before, after model.EtcdState, event model.WatchEvent) bool {
	previous, existed := before.GetValue(event.Key)
	current, exists := after.GetValue(event.Key)
	if event.PrevValue != nil && (!existed || *previous != *event.PrevValue) {
		return false
	}
	if event.Type == model.DeleteOperation {
		return existed && !exists
	}
	return exists && current.ModRevision == event.Revision && current.Value == event.Value && event.IsCreate != existed
}
