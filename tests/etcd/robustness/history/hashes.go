package history

import (
	"context"
	"fmt"
	"strings"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
)

// endpoint stands in for a process of the suite's framework, of which the check of hashes needs only the URL.
type endpoint struct {
	e2e.EtcdProcess
	url string
}

func (e endpoint) EndpointsGRPC() []string {
	return []string{e.url}
}

// CheckHashes checks that all members have the same revision, compaction and hash. No client may be writing.
func CheckHashes(ctx context.Context, urls []string) error {
	members := &e2e.EtcdProcessCluster{}
	for _, url := range urls {
		members.Procs = append(members.Procs, endpoint{url: url})
	}
	err := client.CheckEndOfTestHashKV(ctx, members)
	switch {
	case err == nil:
		return nil
	case strings.Contains(err.Error(), "mismatch"):
		return &Violation{Check: Hashes, Detail: err.Error()}
	default:
		return fmt.Errorf("the members' hashes could not be compared: %w", err)
	}
}
