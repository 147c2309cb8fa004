package wardlock

import (
	"context"
	"io"
	"net/http"
	"sync"

	"github.com/coder/websocket"
)

// corkBytes is the size of the pieces in which a large message is written.
const corkBytes = 64 << 10

// A corkedConn is a WebSocket that writes large messages in large pieces. The library by itself makes a system call, and
// wakes the gateway, for every 4 KiB.
type corkedConn struct {
	*websocket.Conn
	stream *cork
}

func (c corkedConn) writeMessage(message []byte) error {
	c.stream.hold()
	if err := c.Write(context.Background(), websocket.MessageBinary, message); err != nil {
		return err
	}
	return c.stream.release()
}

// A cork is the transport of a handshake, and then the stream of its WebSocket.
type cork struct {
	transport http.RoundTripper
	io.ReadWriteCloser

	mu      sync.Mutex
	isHeld  bool
	pending []byte
}

func (c *cork) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if stream, ok := response.Body.(io.ReadWriteCloser); ok {
		c.ReadWriteCloser, response.Body = stream, c
	}
	return response, nil
}

func (c *cork) Write(piece []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = append(c.pending, piece...)
	if c.isHeld && len(c.pending) < corkBytes {
		return len(piece), nil
	}
	return len(piece), c.flushLocked()
}

func (c *cork) hold() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isHeld = true
}

func (c *cork) release() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isHeld = false
	return c.flushLocked()
}

func (c *cork) flushLocked() error {
	_, err := c.ReadWriteCloser.Write(c.pending)
	c.pending = c.pending[:0]
	return err
}
