package history

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

var errTimeout = errors.New("timed out")

func TestAnUnansweredPutIsFoundByItsEvent(t *testing.T) {
	s := newScript()
	s.unansweredPut("a", "lost")
	s.unansweredPut("a", "kept")
	s.event("a", "kept", 2)
	s.put("b", "last", 3)
	require.Equal(t, []string{"a=kept", "b=last"}, s.persisted(t))
}

func TestAReadAtALaterRevisionDecidesBetweenUnansweredWrites(t *testing.T) {
	s := newScript()
	s.put("a", "first", 2)
	s.unansweredDelete("a")
	s.unansweredPut("b", "kept")
	s.put("c", "last", 4)
	s.read(0, 4, keyValue("a", "first", 2))
	require.Equal(t, []string{"a=first", "b=kept", "c=last"}, s.persisted(t))
}

func TestAWriteCannotExplainARevisionThatExistedBeforeItWasSent(t *testing.T) {
	s := newScript()
	s.put("a", "first", 3)
	s.unansweredPut("b", "late")
	_, _, err := rebuild(s.history().Clients)
	require.EqualError(t, err, "no request explains revision 2")
}

func TestAnUnansweredWriteExplainsOnlyOneRevision(t *testing.T) {
	s := newScript()
	s.unansweredPut("a", "twice")
	s.put("b", "last", 4)
	_, _, err := rebuild(s.history().Clients)
	require.EqualError(t, err, "no request explains revision 3")
}

func TestAnEventThatNoRequestHasCausedFailsTheCheck(t *testing.T) {
	s := newScript()
	s.put("a", "first", 2)
	s.event("b", "phantom", 4)
	require.EqualError(t, check(t, s.history()), "no request explains revision 3")
}

func TestTwoWritesWithOneRevisionAreNotLinearizable(t *testing.T) {
	s := newScript()
	s.put("a", "first", 2)
	s.put("b", "second", 2)
	violation, ok := errors.AsType[*Violation](check(t, s.history()))
	require.True(t, ok)
	require.Equal(t, Linearizability, violation.Check)
}

func TestAHistoryPassesOnlyIfEachCheckHadSomethingToLookAt(t *testing.T) {
	s := newScript()
	s.put("a", "first", 2)
	s.event("a", "first", 2)
	require.ErrorContains(t, check(t, s.history()), "nothing to look at")
	s.read(2, 2, keyValue("a", "first", 2))
	require.NoError(t, check(t, s.history()))
}

func TestManyIdenticalUnansweredDeletesDoNotMakeTheCheckTimeOut(t *testing.T) {
	s := newScript()
	for revision := int64(2); revision < 60; revision += 2 {
		s.put("a", fmt.Sprint(revision), revision)
		s.unansweredDelete("a")
		s.unansweredDelete("a")
	}
	s.put("b", "last", 60)
	s.read(60, 60, keyValue("b", "last", 60))
	s.watch.Request.Revision = 60
	s.event("b", "last", 60)
	require.NoError(t, check(t, s.history()))
}

func TestAStaleReadAfterAnUnansweredWriteIsNotLinearizable(t *testing.T) {
	s := newScript()
	s.put("a", "first", 2)
	s.unansweredPut("b", "kept")
	s.read(0, 3, keyValue("b", "kept", 3))
	s.read(0, 2, keyValue("a", "first", 2))
	violation, ok := errors.AsType[*Violation](check(t, s.history()))
	require.True(t, ok)
	require.Equal(t, Linearizability, violation.Check)
}

func TestASkippedOrTimedOutCheckIsNeitherAPassNorAViolation(t *testing.T) {
	for _, status := range []validate.ResultStatus{validate.Unknown, validate.Timeout, validate.DeadlineExceeded} {
		err := requireSuccess(Watches, validate.Result{Status: status})
		require.Error(t, err)
		_, isViolation := errors.AsType[*Violation](err)
		require.False(t, isViolation)
	}
}

// script writes the history of one client and one watch.
type script struct {
	calls *model.AppendableHistory
	watch model.WatchOperation
	now   time.Duration
}

func newScript() *script {
	s := &script{calls: model.NewAppendableHistory(identity.NewIDProvider())}
	s.watch.Request = model.WatchRequest{WithPrefix: true, Revision: 2}
	s.calls.AppendRange("a", "", 0, 0, false, s.tick(), s.tick(), &clientv3.GetResponse{Header: header(1)}, nil)
	return s
}

func (s *script) tick() time.Duration {
	s.now += time.Millisecond
	return s.now
}

func (s *script) put(key, value string, revision int64) {
	s.calls.AppendPut(key, value, s.tick(), s.tick(), &clientv3.PutResponse{Header: header(revision)}, nil)
}

func (s *script) unansweredPut(key, value string) {
	s.calls.AppendPut(key, value, s.tick(), s.tick(), nil, errTimeout)
}

func (s *script) unansweredDelete(key string) {
	s.calls.AppendDelete(key, s.tick(), s.tick(), nil, errTimeout)
}

func (s *script) read(requestedRevision, newestRevision int64, found *mvccpb.KeyValue) {
	response := &clientv3.GetResponse{Header: header(newestRevision), Kvs: []*mvccpb.KeyValue{found}, Count: 1}
	s.calls.AppendRange(string(found.Key), "", requestedRevision, 0, false, s.tick(), s.tick(), response, nil)
}

// event records the creation of a key.
func (s *script) event(key, value string, revision int64) {
	put := model.Event{Type: model.PutOperation, Key: key, Value: model.ToValueOrHash(value)}
	event := model.WatchEvent{PersistedEvent: model.PersistedEvent{Event: put, Revision: revision, IsCreate: true}}
	s.watch.Responses = append(s.watch.Responses, model.WatchResponse{Events: []model.WatchEvent{event}})
}

func (s *script) history() History {
	client := report.ClientReport{KeyValue: s.calls.Operations(), Watch: []model.WatchOperation{s.watch}}
	return History{Clients: []report.ClientReport{client}}
}

// persisted returns the rebuilt list, with each put as KEY=VALUE.
func (s *script) persisted(t *testing.T) []string {
	requests, _, err := rebuild(s.history().Clients)
	require.NoError(t, err)
	var puts []string
	for _, request := range requests {
		put := request.Txn.OperationsOnSuccess[0].Put
		puts = append(puts, put.Key+"="+put.Value.Value)
	}
	return puts
}

func check(t *testing.T, history History) error {
	return history.Check(zap.NewNop(), time.Minute, filepath.Join(t.TempDir(), "history.html"))
}

func header(revision int64) *etcdserverpb.ResponseHeader {
	return &etcdserverpb.ResponseHeader{Revision: revision}
}

func keyValue(key, value string, revision int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), ModRevision: revision, Version: 1}
}
