package fault

import (
	"context"
	"errors"
	"os"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"kvorum/tests/etcd/robustness/cluster"
)

// Planted faults make a correct server break a guarantee, so that the self-test can show that each check fails when it
// should. They act from outside the server, and so work on etcd too.
var (
	StaleRead        = Fault{Name: "stale-read", Inject: plantStaleReads}
	DroppedEvent     = Fault{Name: "dropped-event", Inject: plantDroppedEvents}
	RevertedDisk     = Fault{Name: "reverted-disk", Inject: on(anyMember, revertDisk)}
	WrongOldRevision = Fault{Name: "wrong-old-revision", Inject: plantWrongOldRevisions}
	WrongHash        = Fault{Name: "wrong-hash", Inject: plantWrongHash}
)

// plantStaleReads makes members answer linearizable reads from their own state, which lags if the links are slow.
func plantStaleReads(t *Target, ctx context.Context) error {
	t.Proxy.Intercept(func(message proto.Message) action {
		if request, ok := message.(*etcdserverpb.RangeRequest); ok {
			request.Serializable = true
		}
		return pass
	})
	return t.AwaitRevisions(ctx, 100)
}

// plantDroppedEvents drops a few responses of watches. A loss shows only if the watch receives a later event, so it
// aims at the watches that last for the whole run. Those are the ones that ask for no previous values.
func plantDroppedEvents(t *Target, ctx context.Context) error {
	const dropsMax = 3
	var candidateCount atomic.Int64
	t.Proxy.Intercept(func(message proto.Message) action {
		response, ok := message.(*etcdserverpb.WatchResponse)
		if !ok || len(response.Events) == 0 {
			return pass
		}
		if event := response.Events[0]; event.Kv.Version > 1 && event.PrevKv == nil && candidateCount.Add(1) <= dropsMax {
			return drop
		}
		return pass
	})
	return cluster.Retry(ctx, "drop events", func(context.Context) error {
		if candidateCount.Load() < dropsMax {
			return errors.New("the watches have received too few")
		}
		return nil
	})
}

// plantWrongOldRevisions makes members answer reads at an old revision from the revision before it. It spares reads at
// a revision that may still be the newest, because the check of linearizability would catch those first.
func plantWrongOldRevisions(t *Target, ctx context.Context) error {
	var seenRevision atomic.Int64
	t.Proxy.Intercept(func(message proto.Message) action {
		switch message := message.(type) {
		case *etcdserverpb.RangeResponse:
			seenRevision.Store(message.Header.Revision)
		case *etcdserverpb.RangeRequest:
			if 1 < message.Revision && message.Revision < seenRevision.Load() {
				message.Revision--
			}
		}
		return pass
	})
	return t.AwaitRevisions(ctx, 200)
}

// plantWrongHash flips a bit in the hashes that the last member reports.
func plantWrongHash(t *Target, ctx context.Context) error {
	id, err := t.Members[len(t.Members)-1].ID(ctx)
	if err != nil {
		return err
	}
	t.Proxy.Intercept(func(message proto.Message) action {
		if response, ok := message.(*etcdserverpb.HashKVResponse); ok && response.Header.MemberId == id {
			response.Hash ^= 1
		}
		return pass
	})
	return nil
}

// revertDisk restarts a member on a copy of its data directory that lacks the last few acknowledged writes.
func revertDisk(t *Target, ctx context.Context, member *cluster.Member) error {
	backup := member.DataDir + ".copy"
	member.Pause()
	err := os.CopyFS(backup, os.DirFS(member.DataDir))
	member.Resume()
	if err != nil {
		return err
	}
	if err := t.AwaitRevisions(ctx, 10); err != nil {
		return err
	}
	member.Kill()
	if err := os.RemoveAll(member.DataDir); err != nil {
		return err
	}
	if err := os.Rename(backup, member.DataDir); err != nil {
		return err
	}
	return member.Start()
}
