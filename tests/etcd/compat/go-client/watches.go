package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func watches(r *round) {
	ctx, stop := context.WithCancel(r)
	live := r.Watch(ctx, "go/w/", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	equal("created", next(r, "created", live).Created, true)
	first := put(r, "go/w/a", "1")
	put(r, "go/v", "not watched")
	_, err := r.Txn(r).Then(clientv3.OpPut("go/w/b", "2"), clientv3.OpDelete("go/w/a")).Commit()
	succeeds(err)
	all := []string{"PUT go/w/a=1", "PUT go/w/b=2", "DELETE go/w/a was 1"}
	equal("events", watched(r, live, 3), all)
	stop()
	closes(r, "watch that was stopped", live)

	past := r.Watch(r, "go/w/", clientv3.WithPrefix(), clientv3.WithRev(first), clientv3.WithFilterDelete())
	equal("events of the past without deletes", watched(r, past, 2), all[:2])
	// A watch from a future revision gets no earlier event.
	future := r.Watch(r, "go/w/c", clientv3.WithRev(first+4))
	put(r, "go/w/c", "early")
	put(r, "go/w/c", "due")
	equal("events of a later revision", watched(r, future, 1), []string{"PUT go/w/c=due"})

	// Many watches on one stream.
	ctx, stop = context.WithCancel(r)
	defer stop()
	var many []clientv3.WatchChan
	for number := range 50 {
		many = append(many, r.Watch(ctx, fmt.Sprintf("go/m/%d", number), clientv3.WithRev(first)))
	}
	for number := range many {
		put(r, fmt.Sprintf("go/m/%d", number), "x")
	}
	for number, one := range many {
		equal("events of one of many", watched(r, one, 1), []string{fmt.Sprintf("PUT go/m/%d=x", number)})
	}
}

// A progress notification comes after all events up to its revision.
func watchProgress(r *round) {
	ctx, stop := context.WithCancel(r)
	defer stop()
	first := put(r, "go/p", "0")
	for number := 1; number < 100; number++ {
		put(r, "go/p", fmt.Sprint(number))
	}
	live := r.Watch(ctx, "go/p", clientv3.WithRev(first))
	equal("events", len(watched(r, live, 100)), 100)
	latest := put(r, "go/v", "not watched")
	// etcd ignores a progress request while a watch is catching up.
	for {
		succeeds(r.RequestProgress(ctx))
		select {
		case told := <-live:
			equal("progress", told.IsProgressNotify(), true)
			if told.Header.Revision >= latest {
				return
			}
		case <-time.After(100 * time.Millisecond):
		}
		succeeds(r.Err())
	}
}

func compaction(r *round) {
	first := put(r, "go/c", "1")
	put(r, "go/c", "2")
	last := put(r, "go/c", "3")
	_, err := r.Compact(r, last, clientv3.WithCompactPhysical())
	succeeds(err)
	_, err = r.Compact(r, last)
	failsWith(err, rpctypes.ErrCompacted)
	_, err = r.Compact(r, last+1000)
	failsWith(err, rpctypes.ErrFutureRev)
	_, err = r.Get(r, "go/c", clientv3.WithRev(first))
	failsWith(err, rpctypes.ErrCompacted)
	_, err = r.Get(r, "go/c", clientv3.WithRev(last+1000))
	failsWith(err, rpctypes.ErrFutureRev)

	lost := r.Watch(r, "go/c", clientv3.WithRev(first))
	told := next(r, "watch of a compacted revision", lost)
	failsWith(told.Err(), rpctypes.ErrCompacted)
	equal("cancelled", told.Canceled, true)
	equal("compaction revision", told.CompactRevision, last)
	closes(r, "watch of a compacted revision", lost)
	kept := r.Watch(r, "go/c", clientv3.WithRev(told.CompactRevision))
	equal("events since the compaction", watched(r, kept, 1), []string{"PUT go/c=3"})
}

// watched takes that many events.
func watched(r *round, watch clientv3.WatchChan, count int) []string {
	var texts []string
	for len(texts) < count {
		told := next(r, "watch", watch)
		succeeds(told.Err())
		texts = append(texts, textsOf(told.Events)...)
	}
	return texts
}

func textsOf(events []*clientv3.Event) []string {
	var texts []string
	for _, event := range events {
		text := fmt.Sprintf("%s %s", event.Type, event.Kv.Key)
		if event.Type == clientv3.EventTypePut {
			text += "=" + string(event.Kv.Value)
		}
		if event.PrevKv != nil {
			text += " was " + string(event.PrevKv.Value)
		}
		texts = append(texts, text)
	}
	return texts
}
