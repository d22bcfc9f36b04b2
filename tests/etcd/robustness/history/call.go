package history

import (
	"cmp"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// call is a request with its outcome. Times are nanoseconds since the start of the run.
type call struct {
	id         callID
	request    model.EtcdRequest
	response   model.MaybeEtcdResponse
	sentAt     int64
	returnedAt int64
}

// callID is unique, because the calls of one stream follow each other.
type callID struct {
	stream int
	sentAt int64
}

func newCall(operation porcupine.Operation) *call {
	return &call{
		id:         callID{stream: operation.ClientId, sentAt: operation.Call},
		request:    operation.Input.(model.EtcdRequest),
		response:   operation.Output.(model.MaybeEtcdResponse),
		sentAt:     operation.Call,
		returnedAt: operation.Return,
	}
}

// calls returns the calls of all clients, in the order in which they were sent.
func calls(clients []report.ClientReport) []*call {
	var all []*call
	for _, client := range clients {
		for _, operation := range client.KeyValue {
			all = append(all, newCall(operation))
		}
	}
	slices.SortStableFunc(all, func(a, b *call) int { return cmp.Compare(a.sentAt, b.sentAt) })
	return all
}

// isAnswered is false after a timeout or any other error. Such a call may or may not have taken effect.
func (c *call) isAnswered() bool {
	return c.response.Error == ""
}

// isUnansweredWrite is true for an unanswered call that may have changed keys or leases.
func (c *call) isUnansweredWrite() bool {
	return !c.isAnswered() && !c.request.IsRead() && c.request.Type != model.Compact
}

// hasWritten is true for a transaction whose response shows that it has created a revision. The suite records plain
// puts and deletes as transactions too.
func (c *call) hasWritten() bool {
	if !c.isAnswered() || c.request.Type != model.Txn {
		return false
	}
	operations := c.request.Txn.OperationsOnSuccess
	if c.response.Txn.Failure {
		operations = c.request.Txn.OperationsOnFailure
	}
	isPut := func(operation model.EtcdOperation) bool { return operation.Type == model.PutOperation }
	hasDeleted := func(result model.EtcdOperationResult) bool { return result.Deleted > 0 }
	return slices.ContainsFunc(operations, isPut) || slices.ContainsFunc(c.response.Txn.Results, hasDeleted)
}
