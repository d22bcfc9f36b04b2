package fault

import (
	"context"
	"errors"
	"os"
	"slices"

	"kvorum/tests/etcd/robustness/cluster"
)

// shortLogFlags make members keep only a few entries for a follower that has fallen behind.
var shortLogFlags = []string{"--snapshot-count=20", "--snapshot-catchup-entries=10"}

// forceSnapshot cuts a member off until the others have purged the entries that it lacks.
func forceSnapshot(t *Target, ctx context.Context, member *cluster.Member) error {
	// A link that is only cut would deliver the missing entries when it is healed.
	t.impairLinksOf(member, totalLoss)
	t.hold()
	if err := t.AwaitRevisions(ctx, 100); err != nil {
		return err
	}
	// kvorum ignores --snapshot-count, but purges its log when it is defragmented.
	for _, other := range t.Others(member) {
		if err := defragment(t, ctx, other); err != nil {
			return err
		}
	}
	if err := t.heal(ctx); err != nil {
		return err
	}
	return member.AwaitMetric(ctx, "etcd_network_snapshot_receive_success")
}

func defragment(_ *Target, ctx context.Context, member *cluster.Member) error {
	return cluster.Retry(ctx, "defragment "+member.Name, func(ctx context.Context) error {
		_, err := member.Client.Defragment(ctx, member.Client.Endpoints()[0])
		return err
	})
}

func moveLeader(t *Target, ctx context.Context) error {
	// An election may come in between, so each attempt looks for the leader again.
	return cluster.Retry(ctx, "move the leader", func(ctx context.Context) error {
		leader, err := t.Leader(ctx)
		if err != nil {
			return err
		}
		voters := slices.DeleteFunc(t.Others(leader), func(member *cluster.Member) bool { return member.IsObserver })
		successor := t.pick(voters)
		id, err := successor.ID(ctx)
		if err != nil {
			return err
		}
		if _, err := leader.Client.MoveLeader(ctx, id); err != nil {
			return err
		}
		if leader, err := t.Leader(ctx); leader != successor {
			return errors.Join(errors.New("the successor does not lead"), err)
		}
		return nil
	})
}

// replace removes a member, wipes its disk, and adds it again at the same addresses.
func replace(t *Target, ctx context.Context, member *cluster.Member) error {
	if err := t.Remove(ctx, member); err != nil {
		return err
	}
	if err := os.RemoveAll(member.DataDir); err != nil {
		return err
	}
	return t.Add(ctx, member)
}

// addVoter adds one more voter, lets it take part in some writes, and removes it.
func addVoter(t *Target, ctx context.Context) error {
	member, err := t.NewMember(t.Program)
	if err != nil {
		return err
	}
	if err := t.Add(ctx, member); err != nil {
		return err
	}
	if err := t.AwaitRevisions(ctx, 20); err != nil {
		return err
	}
	return t.Remove(ctx, member)
}
