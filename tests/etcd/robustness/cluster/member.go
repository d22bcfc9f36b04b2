package cluster

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// Each member has these ports plus its index.
const (
	firstClientPort   = 20000
	firstPeerPort     = 21000
	firstRelayPort    = 22000
	firstEndpointPort = 23000
)

// Member is one server with its data directory. It outlives restarts of its process.
type Member struct {
	Name    string
	DataDir string
	// Program is the server that the next start runs.
	Program    string
	IsObserver bool
	// Client talks to this member alone. Its requests are not recorded, so it must not write keys or compact.
	Client *clientv3.Client

	cluster        *Cluster
	index          int
	endpoint       string
	bootstrapFlags []string
	// process is nil while the member is down.
	process *process
}

type process struct {
	command        *exec.Cmd
	exited         chan struct{}
	isExitExpected atomic.Bool
	isPaused       bool
}

func newMember(cluster *Cluster, index int, program string) (*Member, error) {
	name := fmt.Sprintf("m%d", index)
	member := &Member{
		Name:    name,
		DataDir: filepath.Join(cluster.options.Folder, name),
		Program: program,
		cluster: cluster,
		index:   index,
	}
	var err error
	if member.endpoint, err = member.openEndpoint(); err != nil {
		return nil, err
	}
	// gRPC's default backoff would add seconds to every restart.
	reconnect := grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: retryInterval, MaxDelay: retryInterval},
		MinConnectTimeout: attemptTimeout,
	}
	member.Client, err = clientv3.New(clientv3.Config{
		Endpoints:   []string{member.clientURL()},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(reconnect)},
	})
	return member, err
}

// Start starts the member's process, and does not wait until it serves. Its output is appended to NAME.log.
func (m *Member) Start() error {
	output, err := os.OpenFile(m.DataDir+".log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer output.Close()
	relay, err := m.cluster.Network.listen(m)
	if err != nil {
		return err
	}
	command := exec.Command(m.Program, m.flags()...)
	command.Stdout = output
	command.Stderr = output
	// A server would take the caller's KVORUM_* and ETCD_* variables for settings.
	command.Env = []string{}
	log.Printf("starting %s: %s", m.Name, command)
	if err := m.cluster.Network.startProcess(m, command); err != nil {
		relay.Close()
		return err
	}
	started := &process{command: command, exited: make(chan struct{})}
	m.process = started
	go func() {
		defer close(started.exited)
		command.Wait()
		// Peers must find the port of a dead member closed, because kvorum then elects a leader at once.
		relay.Close()
		if !started.isExitExpected.Load() {
			m.cluster.options.OnCrash(fmt.Errorf("%s has crashed: %s", m.Name, command.ProcessState))
		}
	}()
	return nil
}

// Kill ends the member's process with SIGKILL. It does nothing if the member is down.
func (m *Member) Kill() {
	if m.process == nil {
		return
	}
	m.process.isExitExpected.Store(true)
	m.signal(syscall.SIGKILL)
	<-m.process.exited
	m.process = nil
}

// Stop ends the member's process with SIGTERM.
func (m *Member) Stop() error {
	m.process.isExitExpected.Store(true)
	m.signal(syscall.SIGTERM)
	select {
	case <-m.process.exited:
		m.process = nil
		return nil
	case <-time.After(Patience):
		return fmt.Errorf("%s still runs %s after SIGTERM", m.Name, Patience)
	}
}

// Pause freezes the member's process with SIGSTOP, and returns when all its threads have stopped.
func (m *Member) Pause() {
	m.signal(syscall.SIGSTOP)
	// WNOWAIT leaves an exit to the goroutine that waits for it.
	const stoppedOrExited = unix.WSTOPPED | unix.WEXITED | unix.WNOWAIT
	for unix.Waitid(unix.P_PID, m.process.command.Process.Pid, nil, stoppedOrExited, nil) == unix.EINTR {
		continue
	}
	m.process.isPaused = true
}

// Resume undoes Pause.
func (m *Member) Resume() {
	m.signal(syscall.SIGCONT)
	m.process.isPaused = false
}

func (m *Member) signal(signal syscall.Signal) {
	log.Printf("signal to %s: %s", m.Name, signal)
	// This fails only if the process has exited, which OnCrash reports.
	m.process.command.Process.Signal(signal)
}

func (m *Member) isResponsive() bool {
	return m.process != nil && !m.process.isPaused
}

func (m *Member) flags() []string {
	flags := []string{
		"--name=" + m.Name,
		"--data-dir=" + m.DataDir,
		"--listen-client-urls=" + m.clientURL(),
		"--advertise-client-urls=" + m.clientURL(),
		"--listen-peer-urls=" + m.peerScheme() + m.peerAddress(),
		"--initial-advertise-peer-urls=" + m.peerURL(),
	}
	if m.IsObserver {
		flags = append(flags, "--observer")
	}
	return slices.Concat(flags, m.bootstrapFlags, m.cluster.commonFlags())
}

func (m *Member) clientURL() string {
	return "http://" + m.clientAddress()
}

// peerURL returns the URL that the other members call, which is that of the relay.
func (m *Member) peerURL() string {
	return m.peerScheme() + m.relayAddress()
}

func (m *Member) peerScheme() string {
	if m.cluster.options.HasPeerTLS {
		return "https://"
	}
	return "http://"
}

func (m *Member) clientAddress() string {
	return loopback(firstClientPort + m.index)
}

func (m *Member) peerAddress() string {
	return loopback(firstPeerPort + m.index)
}

func (m *Member) relayAddress() string {
	return loopback(firstRelayPort + m.index)
}

func loopback(port int) string {
	return fmt.Sprintf("127.0.0.1:%d", port)
}
