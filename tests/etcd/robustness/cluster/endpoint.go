package cluster

import (
	"io"
	"net"
	"time"
)

const redialInterval = 10 * time.Millisecond

// openEndpoint opens a port that forwards clients to the member until the process exits, and returns its URL.
//
// While the member is down, the endpoint holds new connections. Otherwise the suite's clients would be refused and
// back off for seconds, and so miss the member's first answers after a restart, which are the most likely to be stale.
func (m *Member) openEndpoint() (string, error) {
	listener, err := net.Listen("tcp4", loopback(firstEndpointPort+m.index))
	if err != nil {
		return "", err
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go m.forwardClient(client)
		}
	}()
	return "http://" + listener.Addr().String(), nil
}

func (m *Member) forwardClient(client net.Conn) {
	server, err := net.Dial("tcp4", m.clientAddress())
	for err != nil {
		time.Sleep(redialInterval)
		server, err = net.Dial("tcp4", m.clientAddress())
	}
	go func() {
		io.Copy(server, client)
		server.Close()
	}()
	io.Copy(client, server)
	client.Close()
}
