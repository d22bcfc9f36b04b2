package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func locks(r *round) {
	one, other := session(r), session(r)
	held, wanted := concurrency.NewMutex(one, "go/lock"), concurrency.NewMutex(other, "go/lock")
	succeeds(held.Lock(r))
	failsWith(wanted.TryLock(r), concurrency.ErrLocked)
	ctx, stop := context.WithTimeout(r, 200*time.Millisecond)
	defer stop()
	failsWith(wanted.Lock(ctx), context.DeadlineExceeded)

	locked := make(chan error)
	go func() { locked <- wanted.Lock(r) }()
	guarded, err := r.Txn(r).If(held.IsOwner()).Then(clientv3.OpPut("go/guarded", "1")).Commit()
	succeeds(err)
	equal("put of the owner", guarded.Succeeded, true)
	succeeds(held.Unlock(r))
	succeeds(next(r, "lock", locked))
	// The end of a session ends its locks.
	go func() { locked <- held.Lock(r) }()
	succeeds(other.Close())
	succeeds(next(r, "lock", locked))
	succeeds(one.Close())
	closes(r, "session that was closed", one.Done())
}

func elections(r *round) {
	one, other := session(r), session(r)
	first, second := concurrency.NewElection(one, "go/e"), concurrency.NewElection(other, "go/e")
	_, err := first.Leader(r)
	failsWith(err, concurrency.ErrElectionNoLeader)
	succeeds(first.Campaign(r, "1"))
	ctx, stop := context.WithCancel(r)
	defer stop()
	observed := second.Observe(ctx)
	leader := func() string { return string(next(r, "leader", observed).Kvs[0].Value) }
	equal("leader", leader(), "1")
	succeeds(first.Proclaim(r, "2"))
	equal("leader", leader(), "2")

	won := make(chan error)
	go func() { won <- second.Campaign(r, "3") }()
	succeeds(first.Resign(r))
	succeeds(next(r, "election", won))
	equal("leader", leader(), "3")
	failsWith(first.Proclaim(r, "4"), concurrency.ErrElectionNotLeader)
	succeeds(other.Close())
	_, err = first.Leader(r)
	failsWith(err, concurrency.ErrElectionNoLeader)
	succeeds(one.Close())
}

// Transfers between accounts at the same time leave their sum as it was.
func softwareTransactions(r *round) {
	const accounts, workers, transfers = 5, 4, 10
	// One endpoint: the reads of a software transaction are at a fixed revision, which a follower that is behind refuses.
	client := connect(r.endpoints[0])
	defer client.Close()
	for number := range accounts {
		put(r, fmt.Sprintf("go/stm/%d", number), "100")
	}
	for _, isolation := range []concurrency.Isolation{
		concurrency.SerializableSnapshot, concurrency.Serializable, concurrency.RepeatableReads,
	} {
		var group sync.WaitGroup
		for worker := range workers {
			group.Go(func() {
				for number := range transfers {
					from := fmt.Sprintf("go/stm/%d", (worker+number)%accounts)
					to := fmt.Sprintf("go/stm/%d", (worker+2*number+1)%accounts)
					_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
						if from != to {
							stm.Put(from, strconv.Itoa(amount(stm.Get(from))-7))
							stm.Put(to, strconv.Itoa(amount(stm.Get(to))+7))
						}
						return nil
					}, concurrency.WithIsolation(isolation), concurrency.WithAbortContext(r))
					succeeds(err)
				}
			})
		}
		group.Wait()
		answer, err := r.Get(r, "go/stm/", clientv3.WithPrefix())
		succeeds(err)
		sum := 0
		for _, kv := range answer.Kvs {
			sum += amount(string(kv.Value))
		}
		equal("sum of all accounts", sum, 100*accounts)
	}
}

func amount(text string) int {
	number, err := strconv.Atoi(text)
	succeeds(err)
	return number
}

func session(r *round) *concurrency.Session {
	session, err := concurrency.NewSession(r.Client, concurrency.WithTTL(60), concurrency.WithContext(r))
	succeeds(err)
	return session
}
