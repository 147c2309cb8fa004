package wardlock

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// The limits of the protocol, which router/SOCKET.md describes.
const (
	maxCalls        = 1000
	maxMessageBytes = 5 << 20
	maxCallBytes    = maxMessageBytes - 64 // leaves room for the id and the brackets
	maxAnswerBytes  = 64 << 20
)

// keptBufferBytes is the largest read buffer that a socket keeps for the next message.
const keptBufferBytes = 64 << 10

const (
	pingAfter   = 2 * time.Second
	pingTimeout = 4 * time.Second
)

// A socket is one WebSocket. It sends each call once, and knows nothing of retries.
type socket struct {
	conn   *websocket.Conn
	opened time.Time
	ctx    context.Context // ends when the socket breaks
	drop   context.CancelCauseFunc
	wake   chan struct{}

	mu         sync.Mutex
	lastID     uint64
	queue      []item
	inFlight   map[uint64]chan answer
	heard      bool // something has arrived since the last look of keepWatch
	unanswered bool // something was sent after the last arrival
}

// An item is a call, as a JSON object that still lacks its id.
type item struct {
	id     uint64
	object []byte
}

type answer struct {
	ID           uint64          `json:"id"`
	Status       int             `json:"status"`
	Body         json.RawMessage `json:"body"`
	RetryAfterMs int64           `json:"retryAfterMs"`
}

func newSocket(ctx context.Context, conn *websocket.Conn, log *slog.Logger) *socket {
	s := &socket{conn: conn, opened: time.Now(), wake: make(chan struct{}, 1), inFlight: map[uint64]chan answer{}}
	s.ctx, s.drop = context.WithCancelCause(ctx)
	conn.SetReadLimit(maxAnswerBytes)
	context.AfterFunc(s.ctx, func() {
		conn.CloseNow()
		if ctx.Err() == nil {
			log.Warn("wardlock: the connection is broken", "error", context.Cause(s.ctx))
		}
	})
	go func() { s.drop(s.read()) }()
	go func() { s.drop(s.write()) }()
	go func() { s.drop(s.keepWatch()) }()
	return s
}

// send queues a call, and returns its id and the channel for its answer.
func (s *socket) send(object []byte) (uint64, <-chan answer) {
	answered := make(chan answer, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	s.inFlight[s.lastID] = answered
	s.enqueue(item{s.lastID, object})
	return s.lastID, answered
}

// forget gives up on the answer to a call. With abandon, the gateway stops working on it, too.
func (s *socket) forget(id uint64, abandon bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.inFlight, id)
	if abandon {
		s.enqueue(item{id, []byte(`{"abandon":true}`)})
	}
}

func (s *socket) enqueue(it item) {
	s.queue, s.unanswered = append(s.queue, it), true
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *socket) write() error {
	var items []item
	for {
		select {
		case <-s.wake:
		case <-s.ctx.Done():
			return nil
		}
		// One message of answers wakes many callers. Yielding lets them add their next calls to this message,
		// without the delay of a timer.
		runtime.Gosched()
		s.mu.Lock()
		items, s.queue = s.queue, items[:0]
		s.mu.Unlock()
		for rest := items; len(rest) > 0; {
			var message []byte
			message, rest = pack(rest)
			if err := s.conn.Write(context.Background(), websocket.MessageText, message); err != nil {
				return err
			}
		}
		clear(items)
	}
}

// pack makes a message of as many items as fit into one, and returns the others.
func pack(items []item) (message []byte, rest []item) {
	count, size := 0, 0
	for _, it := range items[:min(len(items), maxCalls)] {
		grown := size + len(it.object) + len(`,"id":18446744073709551615,`)
		if count > 0 && grown >= maxMessageBytes {
			break
		}
		count, size = count+1, grown
	}
	message = append(make([]byte, 0, size+1), '[')
	for _, it := range items[:count] {
		message = strconv.AppendUint(append(message, `{"id":`...), it.id, 10)
		message = append(append(append(message, ','), it.object[1:]...), ',')
	}
	message[len(message)-1] = ']'
	return message, items[count:]
}

func (s *socket) read() error {
	var message bytes.Buffer
	var answers []answer
	for {
		_, reader, err := s.conn.Reader(context.Background())
		if err != nil {
			return err
		}
		if _, err := message.ReadFrom(reader); err != nil {
			return err
		}
		if err := json.Unmarshal(message.Bytes(), &answers); err != nil {
			return fmt.Errorf("malformed message from the gateway: %w", err)
		}
		s.mu.Lock()
		s.heard, s.unanswered = true, false
		for _, a := range answers {
			if answered, ok := s.inFlight[a.ID]; ok {
				delete(s.inFlight, a.ID)
				answered <- a
			} else if a.ID == 0 {
				// The gateway could not tell which call it refused, so that call would wait forever.
				err = parseProblem(a.Status, a.Body)
			}
		}
		s.mu.Unlock()
		if err != nil {
			return err
		}
		// The callers own the bodies now, and Unmarshal would overwrite them.
		clear(answers)
		if message.Reset(); message.Cap() > keptBufferBytes {
			message, answers = bytes.Buffer{}, nil
		}
	}
}

// keepWatch returns when the gateway is silent although it owes an answer. Keep-alives find that out sooner, but a
// client that only reads or watches has no session.
func (s *socket) keepWatch() error {
	for sleep(s.ctx, pingAfter) {
		s.mu.Lock()
		suspect := !s.heard && (s.unanswered || len(s.inFlight) > 0)
		s.heard = false
		s.unanswered = s.unanswered && !suspect
		s.mu.Unlock()
		if suspect {
			ctx, cancel := context.WithTimeout(s.ctx, pingTimeout)
			err := s.conn.Ping(ctx)
			cancel()
			if err != nil {
				return errSilent
			}
		}
	}
	return nil
}

var errSilent = errors.New("the gateway does not respond")
