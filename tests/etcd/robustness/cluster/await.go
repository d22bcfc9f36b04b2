package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// Patience is the time after which a wait for the cluster fails the run.
	Patience = 45 * time.Second

	attemptTimeout = 5 * time.Second
	retryInterval  = 100 * time.Millisecond
)

// Retry repeats an attempt until it succeeds, for at most Patience. The goal completes the sentence "could not ...".
func Retry(ctx context.Context, goal string, attempt func(context.Context) error) error {
	deadline := time.Now().Add(Patience)
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := attempt(attemptCtx)
		cancel()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("could not %s within %s: %w", goal, Patience, err)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(retryInterval):
		}
	}
}

// AwaitReady waits until every member has answered a linearizable read.
func (c *Cluster) AwaitReady(ctx context.Context) error {
	for _, member := range c.Members {
		if err := member.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// AwaitRevisions waits until the clients have written this many more revisions.
func (c *Cluster) AwaitRevisions(ctx context.Context, count int64) error {
	var first int64
	return Retry(ctx, fmt.Sprintf("write %d revisions", count), func(ctx context.Context) error {
		var newest int64
		for _, status := range c.statuses(ctx) {
			newest = max(newest, status.Header.Revision)
		}
		if first == 0 {
			first = newest
		}
		if newest < first+count {
			return fmt.Errorf("the revision went from %d to %d", first, newest)
		}
		return nil
	})
}

// Leader waits until a member leads, and returns the one with the highest term.
func (c *Cluster) Leader(ctx context.Context) (*Member, error) {
	var leader *Member
	err := Retry(ctx, "find a leader", func(ctx context.Context) error {
		var term uint64
		for member, status := range c.statuses(ctx) {
			if status.Leader == status.Header.MemberId && status.RaftTerm > term {
				leader, term = member, status.RaftTerm
			}
		}
		if leader == nil {
			return errors.New("no member leads")
		}
		return nil
	})
	return leader, err
}

// statuses returns the status of each member that answers.
func (c *Cluster) statuses(ctx context.Context) map[*Member]*etcdserverpb.StatusResponse {
	statuses := map[*Member]*etcdserverpb.StatusResponse{}
	for _, member := range c.Members {
		if !member.isResponsive() {
			continue
		}
		if status, err := member.status(ctx); err == nil {
			statuses[member] = status
		}
	}
	return statuses
}

// AwaitReady waits until the member answers a linearizable read, for which it must be in contact with a leader.
func (m *Member) AwaitReady(ctx context.Context) error {
	return Retry(ctx, "read at "+m.Name, func(ctx context.Context) error {
		_, err := m.Client.Get(ctx, "ready")
		return err
	})
}

// AwaitMetric waits until a series of this metric is above zero.
func (m *Member) AwaitMetric(ctx context.Context, name string) error {
	return Retry(ctx, fmt.Sprintf("see %s at %s", name, m.Name), func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.clientURL()+"/metrics", nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(response.Body)
		if err != nil {
			return err
		}
		for _, series := range families[name].GetMetric() {
			if series.GetGauge().GetValue()+series.GetCounter().GetValue()+series.GetUntyped().GetValue() > 0 {
				return nil
			}
		}
		return errors.New("the metric is zero")
	})
}

// ID asks the member for its id.
func (m *Member) ID(ctx context.Context) (uint64, error) {
	var id uint64
	err := Retry(ctx, "get the id of "+m.Name, func(ctx context.Context) error {
		status, err := m.status(ctx)
		if err == nil {
			id = status.Header.MemberId
		}
		return err
	})
	return id, err
}

func (m *Member) status(ctx context.Context) (*etcdserverpb.StatusResponse, error) {
	// Client.Status would open a new connection for each call.
	maintenance := etcdserverpb.NewMaintenanceClient(m.Client.ActiveConnection())
	return maintenance.Status(ctx, &etcdserverpb.StatusRequest{})
}
