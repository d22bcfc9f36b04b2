package envtest_test

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

var (
	etcdPath   = flag.String("etcd", "", "the etcd to compare with")
	roundCount = flag.Int("rounds", 0, "starts of each store to measure")
)

// samples holds one duration for each round.
type samples []time.Duration

// String returns the median and the range.
func (s samples) String() string {
	sorted := slices.Sorted(slices.Values(s))
	last := len(sorted) - 1
	median := (sorted[last/2] + sorted[(last+1)/2]) / 2
	return fmt.Sprintf("%.2f s (%.2f to %.2f)", median.Seconds(), sorted[0].Seconds(), sorted[last].Seconds())
}

type store struct {
	name         string
	path         string
	healthy      samples
	firstRequest samples
}

// measure starts the store alone, and then a whole control plane on a new one.
func (s *store) measure(t *testing.T) {
	alone := &envtest.Etcd{Path: s.path}
	began := time.Now()
	must(t, alone.Start())
	s.healthy = append(s.healthy, time.Since(began))
	if isKvorum(t, alone) != (s.name == "kvorum") {
		t.Errorf("%s is not %s", s.path, s.name)
	}
	must(t, alone.Stop())

	environment := newEnvironment()
	environment.ControlPlane.Etcd.Path = s.path
	began = time.Now()
	api := start(t, environment)
	must(t, api.Create(t.Context(), &core.ConfigMap{ObjectMeta: meta.ObjectMeta{Namespace: "default", Name: "first"}}))
	s.firstRequest = append(s.firstRequest, time.Since(began))
}

// TestTimes prints times, and asserts none.
func TestTimes(t *testing.T) {
	if *roundCount < 1 {
		t.Skip("`make envtest-times` measures")
	}
	etcd := &store{name: "etcd", path: *etcdPath}
	kvorum := &store{name: "kvorum", path: os.Getenv("TEST_ASSET_ETCD")}
	order := []*store{etcd, kvorum}
	// The first round fills the page cache, and does not count.
	for range 1 + *roundCount {
		for _, next := range order {
			if !t.Run(next.name, next.measure) {
				return
			}
		}
		slices.Reverse(order)
	}
	fmt.Println("| time until | etcd | kvorum |\n|---|---|---|")
	fmt.Printf("| envtest finds the store healthy | %v | %v |\n", etcd.healthy[1:], kvorum.healthy[1:])
	fmt.Printf("| the first request is answered | %v | %v |\n", etcd.firstRequest[1:], kvorum.firstRequest[1:])
}
