package wardlock

import (
	"bufio"
	"context"
	"errors"
	"net/http"
	"runtime"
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
	out    *outbox
	room   [classCount]*window // for active calls
	onMove func(*socket)       // must not block

	hasServed atomic.Bool // a call has been answered with a status below 500
	isMoving  atomic.Bool // the client is looking for a better socket
	isUsed    atomic.Bool // the socket was a spare, and its line has taken it

	mu         sync.Mutex
	lastID     uint64
	inFlight   map[uint64]chan answer // the calls that await their first answer
	streams    map[uint64]*stream     // the calls that await further answers
	heard      bool                   // something has arrived since the last look of keepWatch
	unanswered int                    // the bytes that were sent after the last arrival
}

func newSocket(ctx context.Context, c connection, onMove func(*socket)) *socket {
	s := &socket{connection: c, opened: time.Now(), onMove: onMove}
	s.inFlight, s.streams = map[uint64]chan answer{}, map[uint64]*stream{}
	s.ctx, s.drop = context.WithCancelCause(ctx)
	s.out = newOutbox(c.conn.writeMessage, s.dropAfterWrite)
	for class := range classUrgent {
		s.room[class] = newWindow(usualActiveCalls)
	}
	s.room[classCleanup] = newWindow(maxActiveCalls) // releases must keep up with the largest window of acquires
	s.conn.SetReadLimit(maxAnswerBytes)
	context.AfterFunc(s.ctx, func() { s.conn.CloseNow() })
	go func() { s.dropAfterRead(s.read()) }()
	go s.out.run(s.ctx)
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
	time.AfterFunc(closeFrameWait, func() { s.drop(err) })
}

// wasClosedAsPlanned reports whether the gateway has asked the client to reconnect, which is no failure.
func (s *socket) wasClosedAsPlanned() bool { return context.Cause(s.ctx) == errPlannedClose }

// send sends a call without waiting for the gateway, and returns its id and the channel for its first answer.
func (s *socket) send(it item, class class) (uint64, <-chan answer) {
	answered := make(chan answer, 1)
	s.mu.Lock()
	s.lastID++
	it.id, it.isCall = s.lastID, true
	s.inFlight[it.id] = answered
	s.unanswered += it.size()
	s.mu.Unlock()
	s.out.send(it, class == classUrgent)
	return it.id, answered
}

// notify queues an item that gets no answer.
func (s *socket) notify(object string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	s.enqueueLocked(s.lastID, object)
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
		s.enqueueLocked(id, `{"abandon":true}`)
	}
}

func (s *socket) enqueueLocked(id uint64, object string) {
	s.unanswered += len(object)
	s.out.enqueue(item{id: id, object: []byte(object)})
}

func (s *socket) read() error {
	buffered := bufio.NewReaderSize(nil, readBytes)
	for {
		_, reader, err := s.conn.Reader(context.Background())
		if err != nil {
			return err
		}
		buffered.Reset(reader)
		in := inboxes.Get().(*inbox)
		if err := in.read(buffered); err != nil {
			return err
		}
		if err := s.deliver(in.answers); err != nil {
			return err
		}
		in.recycle()
	}
}

// deliver hands the answers of a message to their calls.
func (s *socket) deliver(answers []answer) (err error) {
	s.out.noteAnswers(answers)
	s.mu.Lock()
	defer s.mu.Unlock()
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
	return err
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
	var hasArrived atomic.Bool
	due := time.Now().Add(limit)
	timer := time.AfterFunc(limit, func() {
		// If the process was stopped or is busy, the answer may be here and unread. Yielding puts this goroutine behind
		// the reader, and the later it then runs, the more time the reader gets.
		runtime.Gosched()
		if sleep(s.ctx, min(time.Since(due), limit/2)) && !hasArrived.Load() {
			s.drop(errSilent)
		}
	})
	return func() {
		hasArrived.Store(true)
		timer.Stop()
	}
}

var (
	errSilent       = errors.New("the gateway does not respond")
	errPlannedClose = errors.New("the gateway asks the client to reconnect")
)
