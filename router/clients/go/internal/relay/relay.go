// Package relay puts a faulty network between a client and its gateway, for tests.
package relay

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// A Relay forwards TCP connections.
type Relay struct {
	URL string
	// While these are set, the bytes of their direction are held back.
	HoldRequests, HoldResponses atomic.Bool
	// ResponseBytes counts the bytes from the gateway.
	ResponseBytes atomic.Int64
}

// New starts a relay to the gateway at an http URL. It stops at the end of the test.
func New(t testing.TB, gateway string) *Relay {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	r, running := &Relay{URL: "http://" + listener.Addr().String()}, t.Context()
	forward := func(from, to net.Conn, hold *atomic.Bool, count *atomic.Int64) {
		defer to.Close()
		for buffer := make([]byte, 32<<10); ; {
			n, err := from.Read(buffer)
			count.Add(int64(n))
			for hold.Load() && running.Err() == nil {
				time.Sleep(5 * time.Millisecond)
			}
			if to.Write(buffer[:n]); err != nil {
				return
			}
		}
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", strings.TrimPrefix(gateway, "http://"))
			if err != nil {
				client.Close()
				continue
			}
			go forward(client, server, &r.HoldRequests, new(atomic.Int64))
			go forward(server, client, &r.HoldResponses, &r.ResponseBytes)
		}
	}()
	return r
}
