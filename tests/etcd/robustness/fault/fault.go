// Package fault has the faults that a run injects while clients use the cluster.
//
// A fault returns after it has undone itself: all members run, and all links are healthy. It returns an error if it has
// not taken effect, or if the cluster has stopped writing although it should have survived.
package fault

import (
	"context"
	"math/rand/v2"
	"time"

	"kvorum/tests/etcd/robustness/cluster"
)

// Fault is one way to disturb a cluster.
type Fault struct {
	Name   string
	Inject func(*Target, context.Context) error
	// VotersMin is the number of voters that the fault needs. A witness does not count.
	VotersMin    int
	NeedsPeerTLS bool
	NeedsRelease bool
	// Flags are passed to every member.
	Flags []string
}

// All lists the faults that a cluster must survive.
var All = []Fault{
	{Name: "kill-leader", Inject: on(leader, kill)},
	{Name: "kill-follower", Inject: on(follower, kill), VotersMin: 2},
	{Name: "kill-all", Inject: killAll, VotersMin: 2},
	{Name: "stop-leader", Inject: on(leader, stop)},
	{Name: "pause-leader", Inject: on(leader, pause)},
	{Name: "pause-follower", Inject: on(follower, pause), VotersMin: 2},
	{Name: "swap-versions", Inject: swapVersions, NeedsRelease: true},
	{Name: "isolate-leader", Inject: on(leader, isolate), VotersMin: 2},
	{Name: "isolate-follower", Inject: on(follower, isolate), VotersMin: 2},
	{Name: "partition", Inject: on(leader, partition), VotersMin: 5},
	{Name: "cut-link", Inject: on(leader, cutLink), VotersMin: 3},
	{Name: "blackhole", Inject: on(anyMember, blackhole), VotersMin: 2, NeedsPeerTLS: true},
	{Name: "lossy-links", Inject: on(anyMember, loseChunks), VotersMin: 2, NeedsPeerTLS: true},
	{Name: "slow-links", Inject: on(anyMember, slowDown), VotersMin: 2},
	{Name: "snapshot", Inject: on(follower, forceSnapshot), VotersMin: 2, NeedsPeerTLS: true, Flags: shortLogFlags},
	{Name: "defragment", Inject: on(anyMember, defragment)},
	{Name: "move-leader", Inject: moveLeader, VotersMin: 2},
	{Name: "replace-member", Inject: on(anyMember, replace), VotersMin: 3},
	{Name: "add-voter", Inject: addVoter, VotersMin: 3},
}

// Target is the cluster that a fault disturbs.
type Target struct {
	*cluster.Cluster
	Random          *rand.Rand
	ElectionTimeout time.Duration
	// Program is the server under test.
	Program string
	// Release is the server of the last release, if the cluster mixes versions.
	Release string
	// Proxy stands between the clients and the members, if the fault is a planted one.
	Proxy *Proxy
}

// choice picks the member that a fault hits.
type choice func(*Target, context.Context) (*cluster.Member, error)

// on returns a fault that applies an action to a chosen member.
func on(choose choice, act func(*Target, context.Context, *cluster.Member) error) func(*Target, context.Context) error {
	return func(t *Target, ctx context.Context) error {
		member, err := choose(t, ctx)
		if err != nil {
			return err
		}
		return act(t, ctx, member)
	}
}

func leader(t *Target, ctx context.Context) (*cluster.Member, error) {
	return t.Leader(ctx)
}

// follower picks a member that does not lead, which may be an observer.
func follower(t *Target, ctx context.Context) (*cluster.Member, error) {
	leader, err := t.Leader(ctx)
	if err != nil {
		return nil, err
	}
	return t.pick(t.Others(leader)), nil
}

func anyMember(t *Target, _ context.Context) (*cluster.Member, error) {
	return t.pick(t.Members), nil
}

func (t *Target) pick(members []*cluster.Member) *cluster.Member {
	return members[t.Random.IntN(len(members))]
}

// hold lets a fault last for a random time of up to three election timeouts. So some faults end before an election,
// some during one, and some after it.
func (t *Target) hold() {
	time.Sleep(t.ElectionTimeout/2 + time.Duration(t.Random.Int64N(int64(t.ElectionTimeout*5/2))))
}

// holdOutage lets the outage of a minority last. In half of the runs it lasts until the other members have written.
func (t *Target) holdOutage(ctx context.Context) error {
	t.hold()
	if len(t.Members) == 1 || t.Random.IntN(2) == 0 {
		return nil
	}
	return t.AwaitRevisions(ctx, 20)
}
