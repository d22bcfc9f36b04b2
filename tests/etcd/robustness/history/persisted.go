package history

import (
	"fmt"
	"math"
	"reflect"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// timelinesMax limits the search. Dropping the right timeline can only fail a run, never pass one.
const timelinesMax = 10_000

// timeline is one possible sequence of the writes that have created the revisions so far.
type timeline struct {
	state model.EtcdState
	// write has created state.Revision. The first timeline has no write and no previous.
	write    *call
	previous *timeline
}

// rebuild returns the list of the requests that took effect, in the order of their revisions, and the history settled
// by that list.
//
// The suite reads this list from etcd's WAL, and skips two of its checks without it. Here it follows from the history
// alone, revision by revision. A revision belongs to the answered write that carries it. If there is none, any
// unanswered write that changes the store at that point may have created it, and the timeline forks:
//
//	revision 7   put a=1, answered
//	revision 8   put b=2, timed out?   or   delete a, timed out?
//	evidence     a read at revision 9 finds a=1, so only the first timeline is left
//
// The timelines that contradict the fewest responses and events survive. A contradiction is no error here, because
// the suite's checks judge the history against the result. A revision that no request can have created is an error,
// and so is one that two have created. The list then ends before that revision.
func rebuild(clients []report.ClientReport) (persisted []model.EtcdRequest, settled []report.ClientReport, err error) {
	calls := calls(clients)
	var grants, compactions []model.EtcdRequest
	var unanswered []*call
	for _, call := range calls {
		switch kind := call.request.Type; {
		case call.isAnswered() && kind == model.LeaseGrant:
			grants = append(grants, call.request)
		case !call.isAnswered() && kind == model.Compact:
			compactions = append(compactions, call.request)
		case call.isUnansweredWrite():
			unanswered = append(unanswered, call)
		}
	}

	revisions := collectEvidence(calls, clients)
	found, err := findTimeline(initialState(clients, grants), revisions, unanswered)
	// Grants create no revision, so they can come first. The suite takes an unanswered compaction that is not listed for
	// one that never happened. At the end of the list, the suite considers both outcomes, at any time after it was sent.
	return slices.Concat(grants, found.requests(), compactions), settle(clients, found, revisions), err
}

func findTimeline(initial model.EtcdState, revisions []*evidence, unanswered []*call) (*timeline, error) {
	timelines := []*timeline{{state: initial}}
	for revision := initial.Revision + 1; revision < int64(len(revisions)); revision++ {
		seen := revisions[revision]
		if len(seen.writes) > 1 {
			return timelines[0], fmt.Errorf("%d answered writes claim revision %d", len(seen.writes), revision)
		}
		extended := extend(timelines, seen, unanswered)
		if len(extended) == 0 {
			return timelines[0], fmt.Errorf("no request explains revision %d", revision)
		}
		timelines = extended
	}
	return timelines[0], nil
}

// initialState returns the model's empty store, with the leases granted.
func initialState(clients []report.ClientReport, grants []model.EtcdRequest) model.EtcdState {
	var operations []porcupine.Operation
	for _, client := range clients {
		operations = append(operations, client.KeyValue...)
	}
	state := model.DeterministicModel(model.ModelKeys(operations)).Init().(model.EtcdState)
	for _, grant := range grants {
		state, _ = state.Step(grant)
	}
	return state
}

// extend adds one revision to the timelines in every possible way, and returns those that fit the evidence best.
func extend(timelines []*timeline, seen *evidence, unanswered []*call) []*timeline {
	var best []*timeline
	fewest := math.MaxInt
	for _, previous := range timelines {
		for _, write := range previous.candidates(seen, unanswered) {
			state, _ := previous.state.Step(write.request)
			if state.Revision == previous.state.Revision {
				continue
			}
			contradictions := seen.contradictions(previous.state, state)
			if contradictions < fewest {
				best, fewest = nil, contradictions
			}
			if contradictions == fewest && len(best) < timelinesMax {
				best = append(best, &timeline{state: state, write: write, previous: previous})
			}
		}
	}
	return best
}

// candidates returns the calls that may have created the timeline's next revision.
func (t *timeline) candidates(seen *evidence, unanswered []*call) []*call {
	if len(seen.writes) > 0 {
		return seen.writes
	}
	candidates := slices.Clone(seen.revokes)
	for _, write := range unanswered {
		// Equal requests, such as two deletes of one key, can stand in for each other, so the first is enough.
		isEqual := func(other *call) bool { return reflect.DeepEqual(other.request, write.request) }
		if write.sentAt < seen.existedAt && !t.contains(write) && !slices.ContainsFunc(candidates, isEqual) {
			candidates = append(candidates, write)
		}
	}
	return candidates
}

func (t *timeline) contains(write *call) bool {
	for ; t.previous != nil; t = t.previous {
		if t.write == write {
			return true
		}
	}
	return false
}

func (t *timeline) requests() []model.EtcdRequest {
	var requests []model.EtcdRequest
	for ; t.previous != nil; t = t.previous {
		requests = append(requests, t.write.request)
	}
	slices.Reverse(requests)
	return requests
}
