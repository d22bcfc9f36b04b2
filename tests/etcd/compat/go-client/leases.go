package main

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func leases(r *round) {
	lease := grant(r, 600)
	put(r, "go/l/b", "1", clientv3.WithLease(lease))
	put(r, "go/l/a", "1", clientv3.WithLease(lease))
	left, err := r.TimeToLive(r, lease, clientv3.WithAttachedKeys())
	succeeds(err)
	keys := []string{}
	for _, key := range left.Keys {
		keys = append(keys, string(key))
	}
	slices.Sort(keys) // etcd has them in no order
	equal("attached keys", keys, []string{"go/l/a", "go/l/b"})
	equal("granted seconds", left.GrantedTTL, 600)
	if left.TTL <= 540 || left.TTL > 600 {
		fail("%d of 600 seconds are left", left.TTL)
	}
	listed, err := r.Leases(r)
	succeeds(err)
	if !slices.Contains(listed.Leases, clientv3.LeaseStatus{ID: lease}) {
		fail("lease %x is not listed: %v", lease, listed.Leases)
	}
	revoked, err := r.Revoke(r, lease)
	succeeds(err)
	gone, err := r.Get(r, "go/l/", clientv3.WithPrefix())
	succeeds(err)
	equal("keys of a revoked lease", gone.Count, 0)
	equal("revision", gone.Header.Revision, revoked.Header.Revision)
	_, err = r.Revoke(r, lease)
	failsWith(err, rpctypes.ErrLeaseNotFound)
	left, err = r.TimeToLive(r, lease)
	succeeds(err)
	equal("seconds of a revoked lease", left.TTL, -1)
}

// A lease lives for as long as it is kept alive, and no longer.
func keepAlive(r *round) {
	lease := grant(r, 3)
	ctx, stop := context.WithCancel(r)
	defer stop()
	answers, err := r.KeepAlive(ctx, lease)
	succeeds(err)
	at := put(r, "go/l/short", "1", clientv3.WithLease(lease))
	for range 4 {
		answer := next(r, "keep-alive", answers)
		equal("lease and seconds", fmt.Sprintf("%x %d", answer.ID, answer.TTL), fmt.Sprintf("%x 3", lease))
	}
	equal("value of a lease that is kept alive", value(r, "go/l/short"), "1")
	once, err := r.KeepAliveOnce(r, lease)
	succeeds(err)
	equal("seconds", once.TTL, 3)
	stop()
	closes(r, "keep-alive that was stopped", answers)
	events := next(r, "end of a lease", r.Watch(r, "go/l/short", clientv3.WithRev(at+1))).Events
	equal("events", textsOf(events), []string{"DELETE go/l/short"})
	_, err = r.KeepAliveOnce(r, lease)
	failsWith(err, rpctypes.ErrLeaseNotFound)

	lease = grant(r, 600)
	answers, err = r.KeepAlive(r, lease)
	succeeds(err)
	next(r, "keep-alive", answers)
	_, err = r.Revoke(r, lease)
	succeeds(err)
}

func grant(r *round, seconds int64) clientv3.LeaseID {
	lease, err := r.Grant(r, seconds)
	succeeds(err)
	equal("granted seconds", lease.TTL, seconds)
	return lease.ID
}
