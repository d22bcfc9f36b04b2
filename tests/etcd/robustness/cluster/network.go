package cluster

import (
	"bytes"
	"log"
	"maps"
	"math/rand/v2"
	"net"
	"os/exec"
	"sync"
	"time"
)

const (
	chunkBytesMax = 32 << 10
	// chunksInFlightMax limits what a relay buffers for one direction of a connection.
	chunksInFlightMax = 256
)

// Link is the way from one member to another. It covers the bytes in that direction on all connections between the
// two, whichever member has opened them.
type Link struct {
	From *Member
	To   *Member
}

// Impairment is a fault of a link. The zero value is a healthy link.
type Impairment struct {
	// Delay is added to the link's latency.
	Delay time.Duration
	// IsCut holds all bytes back until the link is healed, as TCP does when no packet arrives.
	IsCut bool
	// LossPercent is the share of chunks that vanish from the stream, as they do in the suite's own proxy. TCP never
	// does that, so the members need TLS to notice it.
	LossPercent int
}

// Network carries all bytes between members. Each member advertises the address of a relay as its peer URL:
//
//	m0 --> relay of m1 --> peer port of m1
//
// The relay finds out which member has called, so it can treat each link differently.
type Network struct {
	mutex  sync.Mutex
	healed *sync.Cond
	// processes maps a process id to its member.
	processes          map[int]*Member
	latencies          map[Link]time.Duration
	impairments        map[Link]Impairment
	hasImpairedTraffic bool
}

// chunk is the result of one read from a connection.
type chunk struct {
	bytes []byte
	due   time.Time
}

func newNetwork() *Network {
	network := &Network{
		processes:   map[int]*Member{},
		latencies:   map[Link]time.Duration{},
		impairments: map[Link]Impairment{},
	}
	network.healed = sync.NewCond(&network.mutex)
	return network
}

// SetLatency gives a link a delay that Heal does not remove.
func (n *Network) SetLatency(link Link, latency time.Duration) {
	log.Printf("latency from %s to %s: %s", link.From.Name, link.To.Name, latency)
	n.mutex.Lock()
	defer n.mutex.Unlock()
	n.latencies[link] = latency
}

// Impair impairs all links between two groups of members, in both directions.
func (n *Network) Impair(left, right []*Member, impairment Impairment) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	for _, a := range left {
		for _, b := range right {
			log.Printf("impairing the links between %s and %s: %+v", a.Name, b.Name, impairment)
			n.impairments[Link{From: a, To: b}] = impairment
			n.impairments[Link{From: b, To: a}] = impairment
		}
	}
}

// HasImpairedTraffic reports whether a member has sent anything on an impaired link since the last Heal.
func (n *Network) HasImpairedTraffic() bool {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return n.hasImpairedTraffic
}

// Heal removes all impairments.
func (n *Network) Heal() {
	log.Print("healing all links")
	n.mutex.Lock()
	defer n.mutex.Unlock()
	clear(n.impairments)
	n.healed.Broadcast()
	n.hasImpairedTraffic = false
}

// startProcess starts a member's process, and records its id before a relay can look for it.
func (n *Network) startProcess(member *Member, command *exec.Cmd) error {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if err := command.Start(); err != nil {
		return err
	}
	n.processes[command.Process.Pid] = member
	return nil
}

// listen opens a member's relay. Closing the listener refuses new connections, and leaves the open ones alone.
func (n *Network) listen(callee *Member) (net.Listener, error) {
	listener, err := net.Listen("tcp4", callee.relayAddress())
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go n.relay(connection.(*net.TCPConn), callee)
		}
	}()
	return listener, nil
}

func (n *Network) relay(inbound *net.TCPConn, callee *Member) {
	defer inbound.Close()
	n.mutex.Lock()
	processes := maps.Clone(n.processes)
	n.mutex.Unlock()
	caller, err := findCaller(inbound, processes)
	if err != nil {
		log.Printf("closing a connection to %s: %v", callee.Name, err)
		return
	}
	link := Link{From: caller, To: callee}
	n.awaitUncut(link)
	connection, err := net.Dial("tcp4", callee.peerAddress())
	if err != nil {
		return // The callee is starting or stopping.
	}
	outbound := connection.(*net.TCPConn)
	defer outbound.Close()
	var directions sync.WaitGroup
	directions.Go(func() { n.forward(inbound, outbound, link) })
	directions.Go(func() { n.forward(outbound, inbound, Link{From: callee, To: caller}) })
	directions.Wait()
}

// forward copies one direction of a connection until it ends.
func (n *Network) forward(source, destination *net.TCPConn, link Link) {
	// Reading goes on while earlier chunks wait, so a delay does not limit the throughput.
	chunks := make(chan chunk, chunksInFlightMax)
	go n.receive(source, link, chunks)
	for chunk := range chunks {
		time.Sleep(time.Until(chunk.due))
		n.awaitUncut(link)
		if _, err := destination.Write(chunk.bytes); err != nil {
			source.Close()
		}
	}
	n.awaitUncut(link)
	destination.CloseWrite()
}

func (n *Network) receive(source *net.TCPConn, link Link, chunks chan<- chunk) {
	defer close(chunks)
	buffer := make([]byte, chunkBytesMax)
	for {
		size, err := source.Read(buffer)
		if err != nil {
			return
		}
		if delay, isLost := n.fate(link); !isLost {
			chunks <- chunk{bytes: bytes.Clone(buffer[:size]), due: time.Now().Add(delay)}
		}
	}
}

// fate decides what happens to the next chunk on a link.
func (n *Network) fate(link Link) (delay time.Duration, isLost bool) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	impairment, isImpaired := n.impairments[link]
	if isImpaired {
		n.hasImpairedTraffic = true
	}
	return n.latencies[link] + impairment.Delay, rand.IntN(100) < impairment.LossPercent
}

func (n *Network) awaitUncut(link Link) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	for n.impairments[link].IsCut {
		n.healed.Wait()
	}
}
