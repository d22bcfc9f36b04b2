package fault

import (
	"context"
	"errors"
	"time"

	"kvorum/tests/etcd/robustness/cluster"
)

var (
	cut       = cluster.Impairment{IsCut: true}
	totalLoss = cluster.Impairment{LossPercent: 100}
)

func isolate(t *Target, ctx context.Context, member *cluster.Member) error {
	t.impairLinksOf(member, cut)
	return errors.Join(t.holdOutage(ctx), t.heal(ctx))
}

// partition separates a member and one other from the rest.
func partition(t *Target, ctx context.Context, member *cluster.Member) error {
	minority := []*cluster.Member{member, t.pick(t.Others(member))}
	t.Network.Impair(minority, t.Others(minority...), cut)
	return errors.Join(t.holdOutage(ctx), t.heal(ctx))
}

// cutLink separates a member from one other. Both still reach the rest.
func cutLink(t *Target, ctx context.Context, member *cluster.Member) error {
	t.Network.Impair([]*cluster.Member{member}, []*cluster.Member{t.pick(t.Others(member))}, cut)
	return errors.Join(t.holdOutage(ctx), t.heal(ctx))
}

func blackhole(t *Target, ctx context.Context, member *cluster.Member) error {
	t.impairLinksOf(member, totalLoss)
	return errors.Join(t.holdOutage(ctx), t.heal(ctx))
}

func loseChunks(t *Target, ctx context.Context, member *cluster.Member) error {
	t.impairLinksOf(member, cluster.Impairment{LossPercent: 50})
	t.hold()
	return t.heal(ctx)
}

func slowDown(t *Target, ctx context.Context, member *cluster.Member) error {
	delay := time.Duration(25+t.Random.IntN(100)) * time.Millisecond
	t.impairLinksOf(member, cluster.Impairment{Delay: delay})
	t.hold()
	return t.heal(ctx)
}

func (t *Target) impairLinksOf(member *cluster.Member, impairment cluster.Impairment) {
	t.Network.Impair([]*cluster.Member{member}, t.Others(member), impairment)
}

// heal ends a fault of the network, but not before the fault has taken effect.
func (t *Target) heal(ctx context.Context) error {
	defer t.Network.Heal()
	return cluster.Retry(ctx, "impair any traffic", func(context.Context) error {
		if !t.Network.HasImpairedTraffic() {
			return errors.New("the impaired links are idle")
		}
		return nil
	})
}
