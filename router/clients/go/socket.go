package wardlock

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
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

// A class is a group of calls with its own share of a socket, so that the other calls cannot crowd it out.
type class int

const (
	classPlain   class = iota
	classWait          // may stay unanswered for long: a wait in a lock's queue, or a watch
	classCleanup       // releases, which must finish (rule 6)
	classCancel        // cancels, which pile up behind a shard that is down
	classUrgent        // keeps sessions alive and guards checked; has no limit, and is sent first
	classCount
)

const (
	// maxWaitsInFlight leaves room for the other classes: a gateway takes about 15,000 calls in flight on a socket.
	maxWaitsInFlight = 12_000
	// waitActiveTime is the time for which a wait takes a place in its window.
	waitActiveTime = 200 * time.Millisecond
)

// keptBufferBytes is the largest read buffer that a socket keeps for the next message.
const keptBufferBytes = 64 << 10

// readBytes is the size of the pieces in which the JSON of a message is read.
const readBytes = 16 << 10

const (
	// A half-open connection is found within two intervals and a timeout, which leaves a call time for a new one.
	watchInterval = 500 * time.Millisecond
	pingTimeout   = 2 * time.Second
	// Waits are silent by nature, and a ping queues behind a large message, so both get more time.
	quietIntervals = 4
	largeBytes     = 16 << 10
)

const (
	// minSocketAge tells a planned close from a gateway that closes each new socket without serving it.
	minSocketAge = 250 * time.Millisecond
	// closeFrameWait is the time for which a failed write waits for the reader, which may find a close frame.
	closeFrameWait = 250 * time.Millisecond
)

// A socket is one WebSocket. It sends each call once, and knows nothing of retries.
type socket struct {
	connection
	opened time.Time
	ctx    context.Context // ends when the socket breaks
	drop   context.CancelCauseFunc
	wake   chan struct{}
	room   [classCount]*window // for active calls
	onMove func(*socket)       // must not block

	hasServed atomic.Bool // a call has been answered with a status below 500
	isMoving  atomic.Bool // the client is looking for a better socket
	isUsed    atomic.Bool // the socket was a spare, and its line has taken it

	mu         sync.Mutex
	lastID     uint64
	queue      []item
	urgent     []item
	inFlight   map[uint64]chan answer // the calls that await their first answer
	streams    map[uint64]*stream     // the calls that await further answers
	heard      bool                   // something has arrived since the last look of keepWatch
	unanswered int                    // the bytes that were sent after the last arrival
}

// An item is a call, as a JSON object that still lacks its id, with its attached bytes.
type item struct {
	id       uint64
	object   []byte
	attached []byte
}

func (it item) size() int { return len(it.object) + len(it.attached) }

func newSocket(ctx context.Context, c connection, onMove func(*socket)) *socket {
	s := &socket{connection: c, opened: time.Now(), wake: make(chan struct{}, 1), onMove: onMove}
	s.inFlight, s.streams = map[uint64]chan answer{}, map[uint64]*stream{}
	s.ctx, s.drop = context.WithCancelCause(ctx)
	for class := range classUrgent {
		s.room[class] = &window{size: windowSize{calls: maxActiveCalls}}
	}
	s.conn.SetReadLimit(maxAnswerBytes)
	context.AfterFunc(s.ctx, func() { s.conn.CloseNow() })
	go func() { s.dropAfterRead(s.read()) }()
	go func() { s.dropAfterWrite(s.write()) }()
	go func() { s.dropAfterWrite(s.keepWatch()) }()
	return s
}

func (s *socket) dropAfterRead(err error) {
	goesAway := websocket.CloseStatus(err) == websocket.StatusGoingAway
	if goesAway && (s.hasServed.Load() || time.Since(s.opened) >= minSocketAge) {
		err = errPlannedClose
	}
	s.drop(err)
}

func (s *socket) dropAfterWrite(err error) {
	sleep(s.ctx, closeFrameWait)
	s.drop(err)
}

// wasClosedAsPlanned reports whether the gateway has asked the client to reconnect, which is no failure.
func (s *socket) wasClosedAsPlanned() bool { return context.Cause(s.ctx) == errPlannedClose }

// send queues a call, and returns its id and the channel for its first answer.
func (s *socket) send(it item, class class) (uint64, <-chan answer) {
	answered := make(chan answer, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	s.inFlight[s.lastID] = answered
	it.id = s.lastID
	s.enqueue(it, class)
	return s.lastID, answered
}

// notify queues an item that gets no answer.
func (s *socket) notify(object string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	s.enqueue(item{id: s.lastID, object: []byte(object)}, classPlain)
}

// forget gives up on the answers to a call. With abandon, the gateway stops working on it, too.
func (s *socket) forget(id uint64, abandon bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(id, abandon)
}

func (s *socket) forgetLocked(id uint64, abandon bool) {
	delete(s.inFlight, id)
	if st := s.streams[id]; st != nil {
		delete(s.streams, id)
		st.end(errEnded)
	}
	if abandon {
		s.enqueue(item{id: id, object: []byte(`{"abandon":true}`)}, classPlain)
	}
}

func (s *socket) enqueue(it item, class class) {
	if s.unanswered += it.size(); class == classUrgent {
		s.urgent = append(s.urgent, it)
	} else {
		s.queue = append(s.queue, it)
	}
	signal(s.wake)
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
		// without the delay of a timer. In a busy process it takes too long for a keep-alive.
		s.mu.Lock()
		if len(s.urgent) == 0 {
			s.mu.Unlock()
			runtime.Gosched()
			s.mu.Lock()
		}
		items, s.queue = s.queue, items[:0]
		s.mu.Unlock()
		for rest := s.urgentBefore(items); len(rest) > 0; rest = s.urgentBefore(rest) {
			var message []byte
			message, rest = pack(rest)
			if err := s.conn.writeMessage(message); err != nil {
				return err
			}
		}
		clear(items)
	}
}

// urgentBefore takes the urgent items from their queue, and returns them followed by the others.
func (s *socket) urgentBefore(others []item) []item {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.urgent) > 0 {
		others, s.urgent = slices.Concat(s.urgent, others), nil
	}
	return others
}

// pack makes a message of as many items as fit into one, and returns the others.
func pack(items []item) (message []byte, rest []item) {
	count, size := 0, 0
	for _, it := range items[:min(len(items), maxCalls)] {
		grown := size + it.size() + len(`,"id":18446744073709551615,`)
		if count > 0 && grown+1 >= maxMessageBytes {
			break
		}
		count, size = count+1, grown
	}
	message = append(make([]byte, 0, size+2), '[')
	for _, it := range items[:count] {
		message = strconv.AppendUint(append(message, `{"id":`...), it.id, 10)
		message = append(append(append(message, ','), it.object[1:]...), ',')
	}
	message[len(message)-1] = ']'
	if slices.ContainsFunc(items[:count], func(it item) bool { return len(it.attached) > 0 }) {
		message = append(message, 0)
		for _, it := range items[:count] {
			message = append(message, it.attached...)
		}
	}
	return message, items[count:]
}

func (s *socket) read() error {
	var message bytes.Buffer
	var answers []answer
	buffered := bufio.NewReaderSize(nil, readBytes)
	for {
		_, reader, err := s.conn.Reader(context.Background())
		if err != nil {
			return err
		}
		buffered.Reset(reader)
		if err := readAnswers(buffered, &message, &answers); err != nil {
			return err
		}
		s.mu.Lock()
		s.heard, s.unanswered = true, 0
		for _, a := range answers {
			if answered, ok := s.inFlight[a.ID]; ok {
				delete(s.inFlight, a.ID)
				if a.Status < http.StatusInternalServerError {
					s.hasServed.Store(true)
				}
				if a.More {
					a.rest = s.openStreamLocked(a.ID)
				}
				answered <- a
			} else if st := s.streams[a.ID]; st != nil {
				st.addLocked(a)
			} else if a.Move {
				s.onMove(s)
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
	for quiet := 0; sleep(s.ctx, watchInterval); {
		s.mu.Lock()
		if quiet++; s.heard {
			quiet = 0
		}
		after, timeout := quietIntervals, 2*pingTimeout
		if s.unanswered > 0 && s.unanswered < largeBytes {
			after, timeout = 1, pingTimeout
		}
		suspect := quiet >= after && (s.unanswered > 0 || len(s.inFlight)+len(s.streams) > 0)
		if s.heard = false; suspect {
			quiet, s.unanswered = 0, 0
		}
		isOverdue := s.ageStreamsLocked(watchInterval)
		s.mu.Unlock()
		if isOverdue {
			return errSilent
		}
		if suspect {
			arrived := s.expectWithin(timeout)
			err := s.conn.Ping(s.ctx)
			arrived()
			if err != nil {
				return errSilent
			}
		}
	}
	return nil
}

// expectWithin drops the socket unless the returned function is called in time.
func (s *socket) expectWithin(limit time.Duration) (arrived func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	due := time.Now().Add(limit)
	go func() {
		if !sleep(ctx, time.Until(due)) {
			return
		}
		// If the process was stopped or is busy, the answer may be here and unread. Yielding puts this goroutine behind
		// the reader, and the later it then runs, the more time the reader gets.
		runtime.Gosched()
		if sleep(ctx, min(time.Since(due), limit/2)) {
			s.drop(errSilent)
		}
	}()
	return cancel
}

var (
	errSilent       = errors.New("the gateway does not respond")
	errPlannedClose = errors.New("the gateway asks the client to reconnect")
)
