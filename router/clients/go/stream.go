package wardlock

import (
	"context"
	"errors"
	"time"
)

const (
	// maxBacklogBytes is the size of unread answers from which a stream is given up.
	maxBacklogBytes = 4 << 20
	// maxUnreadTime gives up a stream that nobody reads, because it takes one of the gateway's watches.
	maxUnreadTime = 5 * time.Second
	// maxSilence exceeds the longest pause that a gateway makes between two answers.
	maxSilence = 25 * time.Second
)

// errEnded says that a stream has had its last answer, or was given up. Neither is a failure.
var errEnded = errors.New("the call has ended")

// A stream holds the answers that follow the first one of a call. The socket's reader never waits for it.
type stream struct {
	socket  *socket
	id      uint64
	ctx     context.Context // ends when no further answer is added
	end     context.CancelCauseFunc
	arrived chan struct{}

	// The socket's mutex guards these fields.
	backlog   []answer
	bytes     int
	isBounded bool
	isAwaited bool
	// These are sums of the socket's intervals, so that they leave out the time for which the process was stopped.
	silent, unread time.Duration
}

func (s *socket) openStreamLocked(id uint64) *stream {
	st := &stream{socket: s, id: id, arrived: make(chan struct{}, 1)}
	st.ctx, st.end = context.WithCancelCause(s.ctx)
	s.streams[id] = st
	return st
}

// ageStreamsLocked gives up the streams that nobody reads, and reports whether one of the others is overdue.
func (s *socket) ageStreamsLocked(interval time.Duration) (isOverdue bool) {
	for _, st := range s.streams {
		if st.silent += interval; !st.isAwaited {
			st.unread += interval
		}
		if st.unread > maxUnreadTime {
			s.forgetLocked(st.id, true)
		} else if st.silent > maxSilence {
			isOverdue = true
		}
	}
	return isOverdue
}

func (st *stream) addLocked(a answer) {
	if st.isBounded && st.bytes >= maxBacklogBytes {
		st.socket.forgetLocked(st.id, a.More)
		return
	}
	st.backlog, st.bytes, st.silent = append(st.backlog, a), st.bytes+a.size(), 0
	signal(st.arrived)
	if !a.More {
		st.socket.forgetLocked(st.id, false)
	}
}

// bound limits the backlog from now on. The client calls it when it has the first page or state, which it collects
// without waiting for the application. A limit on that state would give up each attempt to read a large one.
func (st *stream) bound() {
	st.socket.mu.Lock()
	defer st.socket.mu.Unlock()
	st.isBounded = true
}

// next returns the next answer. After the backlog it returns errEnded, or the reason why the socket has closed. If one
// of the contexts ends first, it returns errInterrupted, and the stream stays usable.
func (st *stream) next(ctx, owner context.Context) (answer, error) {
	defer st.await(false)
	for st.await(true); ctx.Err() == nil && owner.Err() == nil; {
		// An answer is added before the stream ends, so this order loses none.
		ended := context.Cause(st.ctx)
		if a, ok := st.take(); ok {
			return a, nil
		}
		if ended != nil {
			return answer{}, ended
		}
		select {
		case <-st.arrived:
		case <-st.ctx.Done():
		case <-ctx.Done():
		case <-owner.Done():
		}
	}
	return answer{}, errInterrupted
}

func (st *stream) await(isAwaited bool) {
	st.socket.mu.Lock()
	defer st.socket.mu.Unlock()
	st.isAwaited, st.unread = isAwaited, 0
}

func (st *stream) take() (answer, bool) {
	st.socket.mu.Lock()
	defer st.socket.mu.Unlock()
	if len(st.backlog) == 0 {
		return answer{}, false
	}
	a := st.backlog[0]
	st.backlog[0] = answer{}
	if st.bytes -= a.size(); len(st.backlog) > 1 {
		st.backlog = st.backlog[1:]
	} else {
		st.backlog = st.backlog[:0] // the next answer takes the same place
	}
	return a, true
}

// isReady reports whether next returns a successful answer without waiting.
func (st *stream) isReady() bool {
	st.socket.mu.Lock()
	defer st.socket.mu.Unlock()
	return len(st.backlog) > 0 && st.backlog[0].isSuccess()
}

// close gives up the call, unless it has ended.
func (st *stream) close() {
	st.socket.mu.Lock()
	defer st.socket.mu.Unlock()
	if st.ctx.Err() == nil {
		st.socket.forgetLocked(st.id, true)
	}
}
