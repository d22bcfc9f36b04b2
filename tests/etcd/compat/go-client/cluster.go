package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"
)

func maintenance(r *round) {
	latest := put(r, "go/hashed", "1")
	var leader uint64
	hashes := map[uint32]bool{}
	for _, endpoint := range r.endpoints {
		status, err := r.Status(r, endpoint)
		succeeds(err)
		if status.Leader == 0 || status.RaftTerm == 0 || status.RaftIndex == 0 || status.DbSize == 0 || len(status.Errors) > 0 {
			fail("status of %s: %v", endpoint, status)
		}
		if leader != 0 {
			equal("leader", status.Leader, leader)
		}
		leader = status.Leader
		hash, err := r.HashKV(r, endpoint, latest)
		for errors.Is(err, rpctypes.ErrFutureRev) { // this follower has not applied the put yet
			time.Sleep(10 * time.Millisecond)
			hash, err = r.HashKV(r, endpoint, latest)
		}
		succeeds(err)
		hashes[hash.Hash] = true
		_, err = r.Defragment(r, endpoint)
		succeeds(err)
	}
	equal("different hashes of the members", len(hashes), 1)
	alarms, err := r.AlarmList(r)
	succeeds(err)
	equal("alarms", len(alarms.Alarms), 0)
	auth, err := r.AuthStatus(r)
	succeeds(err)
	equal("auth enabled", auth.Enabled, false)

	backup, err := r.SnapshotWithVersion(r)
	succeeds(err)
	size, err := io.Copy(io.Discard, backup.Snapshot)
	succeeds(err)
	succeeds(backup.Snapshot.Close())
	if size == 0 {
		fail("a backup is empty")
	}
}

func members(r *round) {
	listed, err := r.MemberList(r)
	succeeds(err)
	var urls, wanted []string
	for _, member := range listed.Members {
		equal("learner", member.IsLearner, false)
		urls = append(urls, member.ClientURLs...)
	}
	for _, endpoint := range r.endpoints {
		wanted = append(wanted, scheme()+"://"+endpoint)
	}
	slices.Sort(urls)
	slices.Sort(wanted)
	equal("client URLs", urls, wanted)
	_, err = r.MemberRemove(r, 4711)
	failsWith(err, rpctypes.ErrMemberNotFound)
	_, err = r.MemberPromote(r, listed.Members[0].ID)
	failsWith(err, rpctypes.ErrMemberNotLearner)

	client := connect(r.endpoints[0])
	defer client.Close()
	succeeds(client.Sync(r))
	synced := client.Endpoints()
	slices.Sort(synced)
	equal("endpoints after a sync", synced, wanted)
}

// Endpoints may be written as URLs, also with a slash at the end, and some of them may be down.
func spellings(r *round) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	succeeds(err)
	down := listener.Addr().String()
	succeeds(listener.Close())
	for _, endpoints := range [][]string{
		{scheme() + "://" + r.endpoints[0]},
		{scheme() + "://" + r.endpoints[0] + "/"},
		{down, r.endpoints[0]},
		{scheme() + "://" + down + "/", scheme() + "://" + r.endpoints[0] + "/", r.endpoints[len(r.endpoints)-1]},
	} {
		client := connect(endpoints...)
		for number := range 10 {
			ctx, stop := context.WithTimeout(r, 15*time.Second)
			wanted := fmt.Sprint(endpoints, number)
			if _, err := client.Put(ctx, "go/endpoints", wanted); err != nil {
				fail("put with endpoints %v: %v", endpoints, err)
			}
			answer, err := client.Get(ctx, "go/endpoints")
			if err != nil {
				fail("get with endpoints %v: %v", endpoints, err)
			}
			equal("value", string(answer.Kvs[0].Value), wanted)
			stop()
		}
		succeeds(client.Close())
	}
}

// Cancelled calls leave the shared connection open, and other callers are served.
func cancelledCalls(r *round) {
	const callers, calls = 20, 100
	client := connect(r.endpoints[0])
	defer client.Close()
	// A large value, so that some calls are cancelled while their answer arrives.
	_, err := client.Put(r, "go/common/large", strings.Repeat("x", 1<<18))
	succeeds(err)
	watch := client.Watch(r, "go/common", clientv3.WithCreatedNotify())
	next(r, "created", watch)
	ctx, stop := context.WithCancel(r)
	lost := make(chan bool, 1)
	go func() { lost <- client.ActiveConnection().WaitForStateChange(ctx, connectivity.Ready) }()

	var cancelled atomic.Int64
	var group sync.WaitGroup
	for caller := range callers {
		group.Go(func() {
			for number := range calls {
				ctx, giveUp := context.WithCancel(r)
				time.AfterFunc(time.Duration(number%10)*500*time.Microsecond, giveUp)
				if _, err := client.Get(ctx, "go/common/large"); err != nil {
					failsWith(err, context.Canceled)
					cancelled.Add(1)
				}
				giveUp()
				if number%10 == 0 {
					_, err := client.Put(r, fmt.Sprintf("go/common/%d", caller), fmt.Sprint(number))
					succeeds(err)
				}
			}
		})
	}
	group.Wait()
	if cancelled.Load() == 0 {
		fail("all calls were answered before they were cancelled")
	}
	_, err = client.Put(r, "go/common", "1")
	succeeds(err)
	equal("events", watched(r, watch, 1), []string{"PUT go/common=1"})
	stop()
	equal("connection lost", next(r, "connection", lost), false)
}
