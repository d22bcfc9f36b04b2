// Command relay carries TCP connections from one address to another, and delays their bytes in each direction.
//
//	relay -delay 1ms FROM=TO...
//
// It prints "ready" when it listens on all addresses.
package main

import (
	"bytes"
	"flag"
	"fmt"
	"log"
	"net"
	"strings"
	"time"
)

// chunksMax limits the data in flight in one direction. At the limit the relay stops reading.
const chunksMax = 1024

var delay = flag.Duration("delay", time.Millisecond, "delay in each direction")

type chunk struct {
	due  time.Time
	data []byte
}

// carry copies one direction of a connection, and closes the destination at its end.
func carry(from, to net.Conn) {
	chunks := make(chan chunk, chunksMax)
	go func() {
		defer close(chunks)
		buffer := make([]byte, 256<<10)
		for {
			count, err := from.Read(buffer)
			if err != nil {
				return
			}
			chunks <- chunk{time.Now().Add(*delay), bytes.Clone(buffer[:count])}
		}
	}()
	defer to.Close()
	for next := range chunks {
		time.Sleep(time.Until(next.due))
		if _, err := to.Write(next.data); err != nil {
			from.Close()
		}
	}
}

func accept(listener net.Listener, target string) {
	for {
		near, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		far, err := net.Dial("tcp", target)
		if err != nil {
			near.Close()
			continue
		}
		go carry(near, far)
		go carry(far, near)
	}
}

func main() {
	flag.Parse()
	for _, pair := range flag.Args() {
		from, to, isPair := strings.Cut(pair, "=")
		if !isPair {
			log.Fatalf("%q is not FROM=TO", pair)
		}
		listener, err := net.Listen("tcp", from)
		if err != nil {
			log.Fatal(err)
		}
		go accept(listener, to)
	}
	fmt.Println("ready")
	select {}
}
