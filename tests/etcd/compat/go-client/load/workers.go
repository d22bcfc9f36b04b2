package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

const (
	prefix       = "load/"
	writerCount  = 3
	lockerCount  = 2
	leaseSeconds = 120
)

func (l *load) start() {
	ctx, client := context.Background(), l.current.Client
	l.watched = must(client.Put(ctx, prefix+"first", "")).Header.Revision
	go l.watch()
	l.repeat("the watch", l.followsWatch)
	for number := range writerCount {
		l.repeat(fmt.Sprint("writer ", number), l.writer(number))
	}
	var holders atomic.Int32
	for number := range lockerCount {
		l.repeat(fmt.Sprint("locker ", number), l.locker(must(client.Grant(ctx, leaseSeconds)).ID, &holders))
	}
}

// writer puts a new key and reads it back, which the client does at its next endpoint.
func (l *load) writer(number int) func() bool {
	count := 0
	return func() bool {
		count++
		key := fmt.Sprintf("%s%d/%d", prefix, number, count)
		l.locked(func() { l.writes[key] = 0 })
		return l.step("a write", func(ctx context.Context, client *clientv3.Client) error {
			put, err := client.Put(ctx, key, key)
			if err != nil {
				return err
			}
			l.locked(func() {
				l.writes[key] = put.Header.Revision
				l.longestPause, l.lastWrite = max(l.longestPause, time.Since(l.lastWrite)), time.Now()
			})
			got, err := client.Get(ctx, key)
			if err == nil && len(got.Kvs) == 0 {
				log.Fatalf("stale read: %s is of revision %d, and missing at %v", key, put.Header.Revision, got.Header)
			}
			return err
		})
	}
}

// locker renews its lease, and takes a lock that the server waits for.
func (l *load) locker(lease clientv3.LeaseID, holders *atomic.Int32) func() bool {
	return func() bool {
		var key []byte
		isLocked := l.step("a lock", func(ctx context.Context, client *clientv3.Client) error {
			if _, err := client.KeepAliveOnce(ctx, lease); errors.Is(err, rpctypes.ErrLeaseNotFound) {
				log.Fatalf("lease %x has ended", lease)
			}
			request := &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(lease)}
			locked, err := v3lockpb.NewLockClient(client.ActiveConnection()).Lock(ctx, request)
			key = locked.GetKey()
			return err
		})
		if isLocked {
			isShared := holders.Add(1) > 1
			l.locked(func() {
				// An unlock that has failed may be applied after the next lock.
				if isShared && !l.hasFaults {
					log.Fatal("two clients hold the lock")
				}
			})
			time.Sleep(l.pause)
			holders.Add(-1)
		} else {
			key = fmt.Appendf(nil, "lock/%x", lease)
		}
		// A key that a failed call has left would block the other locker.
		for !l.step("an unlock", func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.Delete(ctx, string(key))
			return err
		}) {
			time.Sleep(l.pause)
		}
		return isLocked
	}
}

// watch follows all keys, and ends the program if a revision is missing or repeated.
func (l *load) watch() {
	for last := l.watched; ; time.Sleep(l.pause) {
		var current *session
		l.locked(func() { current = l.current })
		for response := range current.Watch(context.Background(), "", clientv3.WithPrefix(), clientv3.WithRev(last+1)) {
			if response.CompactRevision != 0 {
				log.Fatalf("the watch lacks revision %d, which is compacted", last+1)
			}
			first := last + 1
			for _, event := range response.Events {
				if revision := event.Kv.ModRevision; revision < first || revision > last+1 {
					log.Fatalf("the watch got revision %d after %d", revision, last)
				}
				last = event.Kv.ModRevision
			}
			l.locked(func() { l.watched = last })
		}
	}
}

// followsWatch succeeds when the watch has shown a revision that was current at its start.
func (l *load) followsWatch() bool {
	var revision, watched int64
	if !l.step("a read", func(ctx context.Context, client *clientv3.Client) error {
		got, err := client.Get(ctx, prefix+"first")
		if err == nil {
			revision = got.Header.Revision
		}
		return err
	}) {
		return false
	}
	for began := time.Now(); watched < revision; time.Sleep(l.pause) {
		if time.Since(began) > 2*callTimeMax {
			log.Fatalf("the watch is silent since revision %d", watched)
		}
		l.locked(func() { watched = l.watched })
	}
	return true
}

// check ends the program unless each acknowledged write is there, and no write was made twice.
func (l *load) check() (count int64) {
	l.locked(func() { l.isStopping = true })
	l.workers.Wait()
	found := map[string]int64{}
	for _, kv := range must(l.current.Get(context.Background(), prefix, clientv3.WithPrefix())).Kvs {
		if kv.Version != 1 {
			log.Fatalf("%s was written %d times", kv.Key, kv.Version)
		}
		found[string(kv.Key)] = kv.ModRevision
	}
	for key, revision := range l.writes {
		if revision == 0 {
			continue
		}
		if count++; found[key] != revision {
			log.Fatalf("%s was acknowledged at revision %d, and has %d", key, revision, found[key])
		}
	}
	return count
}
