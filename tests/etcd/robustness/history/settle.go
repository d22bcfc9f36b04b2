package history

import (
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// settle returns a copy of the history in which each unanswered write has the outcome that the timeline gives it: it
// has created its revision, or it is left out.
//
// The suite does this only for writes that it can tell apart by their content. For any other it tries both outcomes at
// every later moment, and a few of those make its search take minutes. Settling only takes possibilities away from that
// search, so it cannot make a history linearizable.
func settle(clients []report.ClientReport, found *timeline, revisions []*evidence) []report.ClientReport {
	created := map[callID]int64{}
	for step := found; step.previous != nil; step = step.previous {
		created[step.write.id] = step.state.Revision
	}
	settled := slices.Clone(clients)
	for index, client := range clients {
		var operations []porcupine.Operation
		for _, operation := range client.KeyValue {
			if call := newCall(operation); call.isUnansweredWrite() {
				revision, hasCreated := created[call.id]
				if !hasCreated {
					continue
				}
				operation.Output = model.MaybeEtcdResponse{Persisted: true, PersistedRevision: revision}
				operation.Return = revisions[revision].existedAt
			}
			operations = append(operations, operation)
		}
		settled[index].KeyValue = operations
	}
	return settled
}
