// Command relay carries TCP connections from one address to another, and delays their bytes in each direction.
//
//	relay -delay 1ms FROM=TO...
//
// It prints "ready" when it listens on all addresses. It needs Linux.
package main

import (
	"bytes"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// chunksMax limits the data in flight in one direction. At the limit the relay stops reading.
const chunksMax = 1024

var delay = flag.Duration("delay", time.Millisecond, "delay in each direction")

type chunk struct {
	due  time.Time
	data []byte
}

// timer is a timer of the kernel. Go's own round up to milliseconds, which doubles a delay of 1 ms when messages overlap.
type timer struct {
	descriptor int
	file       *os.File
}

func newTimer() timer {
	descriptor, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		log.Fatal(err)
	}
	return timer{descriptor, os.NewFile(uintptr(descriptor), "timer")}
}

func (t timer) sleepUntil(due time.Time) {
	left := time.Until(due)
	if left <= 0 {
		return
	}
	setting := unix.ItimerSpec{Value: unix.NsecToTimespec(left.Nanoseconds())}
	if err := unix.TimerfdSettime(t.descriptor, 0, &setting, nil); err != nil {
		log.Fatal(err)
	}
	var expirations [8]byte
	if _, err := t.file.Read(expirations[:]); err != nil {
		log.Fatal(err)
	}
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
	timer := newTimer()
	defer timer.file.Close()
	for next := range chunks {
		timer.sleepUntil(next.due)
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
