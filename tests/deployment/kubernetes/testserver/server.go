// Package testserver starts a kvorum for each test of k8s.io/apiserver that asks for an etcd.
//
// `run` puts it in the place of k8s.io/apiserver/pkg/storage/etcd3/testserver, whose server is an etcd inside the test's own
// process. Tests describe their server by etcd's embed.Config; kvorum gets what they set as flags, since it has etcd's.
package testserver

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

const (
	// binaryVariable holds the path of the server's program.
	binaryVariable = "KVORUM_TEST_SERVER"
	// readyMessage is the log line with the addresses that the server listens on.
	readyMessage = "ready to serve client requests"
	readyTimeout = 60 * time.Second
	stopTimeout  = 20 * time.Second
	// logLinesMax is how much of its log a server shows when its test has failed.
	logLinesMax = 200
)

// NewTestConfig returns the settings of a server with an empty data directory. It listens on ports that the kernel chooses,
// and does not sync, since no test starts a server again.
func NewTestConfig(t testing.TB) *embed.Config {
	anyPort := url.URL{Scheme: "http", Host: "127.0.0.1:0"}
	config := embed.NewConfig()
	config.Dir = t.TempDir()
	config.UnsafeNoFsync = true
	config.ListenPeerUrls, config.AdvertisePeerUrls = []url.URL{anyPort}, []url.URL{anyPort}
	config.ListenClientUrls, config.AdvertiseClientUrls = []url.URL{anyPort}, []url.URL{anyPort}
	config.InitialCluster = config.InitialClusterFromName(config.Name)
	return config
}

// RunEtcd starts a server, with the settings of NewTestConfig if config is nil, and returns a client that is connected to
// it. Both end with the test.
func RunEtcd(t testing.TB, config *embed.Config) *kubernetes.Client {
	t.Helper()
	if config == nil {
		config = NewTestConfig(t)
	}
	tls, err := config.ClientTLSInfo.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.New(clientv3.Config{
		TLS:         tls,
		Endpoints:   start(t, config),
		DialTimeout: 10 * time.Second,
		Logger:      zaptest.NewLogger(t, zaptest.Level(zapcore.ErrorLevel)).Named("etcd-client"),
	})
	if err != nil {
		t.Fatal(err)
	}
	// The next server may get this one's port: a watch that a test left behind must not find it.
	t.Cleanup(func() { client.Close() })
	// Tests count the requests that reach the server.
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV = storagetesting.NewKVRecorder(client.KV, recorder)
	client.Kubernetes = recorder
	return client
}

// start runs a server until the end of the test, and returns its client URLs once it serves them.
func start(t testing.TB, config *embed.Config) []string {
	t.Helper()
	binary := os.Getenv(binaryVariable)
	if binary == "" {
		t.Fatalf("%s is not set: it must be the absolute path of kvorum", binaryVariable)
	}
	process := exec.Command(binary, arguments(config)...)
	// No variable of the caller configures the server.
	process.Env = []string{}
	// A test that panics or runs out of time cleans nothing up.
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	output, err := process.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := process.Start(); err != nil {
		t.Fatalf("cannot start kvorum: %v", err)
	}

	ready, ended := make(chan []string, 1), make(chan []string, 1)
	go func() { ended <- follow(output, ready) }()
	t.Cleanup(func() { stop(t, process, ended) })
	select {
	case endpoints := <-ready:
		return endpoints
	case lines := <-ended:
		ended <- lines
		t.Fatal("kvorum ended before it was ready")
	case <-time.After(readyTimeout):
		t.Fatalf("kvorum was not ready after %v", readyTimeout)
	}
	return nil
}

// arguments are the flags for what a test may have changed in its settings.
func arguments(config *embed.Config) []string {
	tls := config.ClientTLSInfo
	result := []string{
		"--listen-peer-urls=" + urls(config.ListenPeerUrls),
		"--initial-advertise-peer-urls=" + urls(config.AdvertisePeerUrls),
		"--listen-client-urls=" + urls(config.ListenClientUrls),
		"--advertise-client-urls=" + urls(config.AdvertiseClientUrls),
		fmt.Sprintf("--unsafe-no-fsync=%t", config.UnsafeNoFsync),
	}
	if !tls.Empty() {
		result = append(result, "--cert-file="+tls.CertFile, "--key-file="+tls.KeyFile,
			"--trusted-ca-file="+tls.TrustedCAFile, fmt.Sprintf("--client-cert-auth=%t", tls.ClientCertAuth))
	}
	// etcd's other flags have the present value of their setting as default.
	defaults := flags(embed.NewConfig())
	flags(config).VisitAll(func(one *flag.Flag) {
		if one.DefValue != defaults.Lookup(one.Name).DefValue {
			result = append(result, fmt.Sprintf("--%s=%s", one.Name, one.DefValue))
		}
	})
	return result
}

// flags are etcd's, over a copy of the settings, because some of them reset theirs.
func flags(config *embed.Config) *flag.FlagSet {
	settings, set := *config, flag.NewFlagSet("etcd", flag.ContinueOnError)
	settings.AddFlags(set)
	return set
}

func urls(list []url.URL) string {
	var texts []string
	for _, one := range list {
		texts = append(texts, one.String())
	}
	return strings.Join(texts, ",")
}

// follow reads the log of a server to its end, so that the server never waits for a reader, and returns the last lines.
// The server's client URLs go to ready.
func follow(output io.Reader, ready chan<- []string) []string {
	var last []string
	for reader := bufio.NewReader(output); ; {
		line, err := reader.ReadBytes('\n')
		if len(line) > 0 {
			last = append(last, strings.TrimSpace(string(line)))
			last = last[max(0, len(last)-logLinesMax):]
		}
		if endpoints := endpointsOf(line); endpoints != nil {
			ready <- endpoints
		}
		if err != nil {
			return last
		}
	}
}

// endpointsOf returns the client URLs in the log line that says that the server is ready, and nil for other lines.
func endpointsOf(line []byte) []string {
	var fields struct{ Message, Endpoints string }
	var endpoints []string
	if json.Unmarshal(line, &fields) != nil || fields.Message != readyMessage {
		return nil
	}
	if json.Unmarshal([]byte(fields.Endpoints), &endpoints) != nil {
		return nil
	}
	return endpoints
}

// stop ends a server as its operator would, and shows its log if the test has failed.
func stop(t testing.TB, process *exec.Cmd, ended <-chan []string) {
	process.Process.Signal(syscall.SIGTERM)
	var lines []string
	select {
	case lines = <-ended:
	case <-time.After(stopTimeout):
		t.Errorf("kvorum did not stop within %v", stopTimeout)
		process.Process.Kill()
		lines = <-ended
	}
	if err := process.Wait(); err != nil {
		t.Errorf("kvorum ended with %v", err)
	}
	if t.Failed() {
		t.Logf("the log of kvorum:\n%s", strings.Join(lines, "\n"))
	}
}
