// Package envtest_test runs controller-runtime's envtest on the etcd that TEST_ASSET_ETCD names. Start it with `make envtest`.
package envtest_test

import (
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/go-logr/logr"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

func TestMain(m *testing.M) {
	log.SetLogger(logr.Discard())
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newEnvironment leaves the store at envtest's defaults.
func newEnvironment() *envtest.Environment {
	environment := &envtest.Environment{UseExistingCluster: new(false)}
	environment.ControlPlane.Etcd = &envtest.Etcd{}
	// The API server would take its address from the default route, which the test's network lacks.
	environment.ControlPlane.GetAPIServer().Configure().
		Set("advertise-address", "127.0.0.1").
		Set("endpoint-reconciler-type", "none")
	return environment
}

// start runs the control plane until the test ends.
func start(t *testing.T, environment *envtest.Environment) client.Client {
	t.Helper()
	config, err := environment.Start()
	must(t, err)
	t.Cleanup(func() { must(t, environment.Stop()) })
	api, err := client.New(config, client.Options{})
	must(t, err)
	return api
}

// isKvorum tells the two stores apart by their metrics.
func isKvorum(t *testing.T, store *envtest.Etcd) bool {
	t.Helper()
	response, err := http.Get(store.URL.JoinPath("metrics").String())
	must(t, err)
	defer response.Body.Close()
	metrics, err := io.ReadAll(response.Body)
	must(t, err)
	return strings.Contains(string(metrics), "\nkvorum_")
}
