package fault

import (
	"context"
	"errors"
	"time"

	"kvorum/tests/robustness/cluster"
)

var (
	cut       = cluster.Impairment{IsCut: true}
	totalLoss = cluster.Impairment{LossPercent: 100}
)

func isolate(t *Target, ctx context.Context, member *cluster.Member) error {
	t.impairLinksOf(member, cut)
	return errors.Join(t.holdOutage(ctx), t.heal())
}

// partition separates a member and one other from the rest.
func partition(t *Target, ctx context.Context, member *cluster.Member) error {
	minority := []*cluster.Member{member, t.pick(t.Others(member))}
	t.Network.Impair(minority, t.Others(minority...), cut)
	return errors.Join(t.holdOutage(ctx), t.heal())
}

// cutLink separates a member from one other. Both still reach the rest.
func cutLink(t *Target, ctx context.Context, member *cluster.Member) error {
	t.Network.Impair([]*cluster.Member{member}, []*cluster.Member{t.pick(t.Others(member))}, cut)
	return errors.Join(t.holdOutage(ctx), t.heal())
}

func blackhole(t *Target, ctx context.Context, member *cluster.Member) error {
	t.impairLinksOf(member, totalLoss)
	return errors.Join(t.holdOutage(ctx), t.heal())
}

func loseChunks(t *Target, _ context.Context, member *cluster.Member) error {
	t.impairLinksOf(member, cluster.Impairment{LossPercent: 50})
	t.hold()
	return t.heal()
}

func slowDown(t *Target, _ context.Context, member *cluster.Member) error {
	delay := time.Duration(25+t.Random.IntN(100)) * time.Millisecond
	t.impairLinksOf(member, cluster.Impairment{Delay: delay})
	t.hold()
	return t.heal()
}

func (t *Target) impairLinksOf(member *cluster.Member, impairment cluster.Impairment) {
	t.Network.Impair([]*cluster.Member{member}, t.Others(member), impairment)
}

func (t *Target) heal() error {
	if t.Network.Heal() == 0 {
		return errors.New("the fault has not taken effect: no bytes were sent on the impaired links")
	}
	return nil
}
