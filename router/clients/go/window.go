package wardlock

import (
	linked "container/list"
	"context"
	"errors"
	"sync"
	"time"
)

var errNoRoom = errors.New("the client is overloaded: its calls queue for too long")

func noRoomError() *Error {
	return &Error{Code: ErrUnavailable, Detail: "the call cannot be served in time, and was not sent", cause: errNoRoom}
}

// A window limits the calls that are sent and unanswered, and queues the others in their order of arrival. It refuses a
// call whose deadline leaves no time for the queue, because a call that is sent too late costs as much as one that
// succeeds. A nil window admits all.
type window struct {
	mu       sync.Mutex
	inFlight int
	size     windowSize
	queue    linked.List // of *queuedCall
}

func newWindow(usual int) *window {
	return &window{size: windowSize{calls: usual, usual: usual}}
}

type queuedCall struct {
	since    time.Time
	latest   time.Time // if set, the call is refused after this time
	admitted chan bool
}

func (w *window) tryEnter() bool {
	if w == nil {
		return true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.takeLocked()
}

func (w *window) takeLocked() bool {
	if w.inFlight >= w.size.calls || w.queue.Len() > 0 {
		return false
	}
	w.inFlight++
	return true
}

// enter waits for a place. It returns errNoRoom if that would take too much of the time until the deadline, unless that is
// zero. It returns errInterrupted if one of the contexts ends first, or abort is closed.
func (w *window) enter(ctx, owner context.Context, abort <-chan struct{}, deadline time.Time) error {
	now := time.Now()
	w.mu.Lock()
	if w.takeLocked() {
		w.mu.Unlock()
		return nil
	}
	if w.refusesLocked(now, deadline) {
		w.mu.Unlock()
		return errNoRoom
	}
	call := &queuedCall{since: now, admitted: make(chan bool, 1)}
	if !deadline.IsZero() {
		call.latest = now.Add(w.patienceLocked(now, deadline))
	}
	element := w.queue.PushBack(call)
	w.mu.Unlock()

	select {
	case admitted := <-call.admitted:
		if !admitted {
			return errNoRoom
		}
		return nil
	case <-ctx.Done():
	case <-owner.Done():
	case <-abort:
	}
	w.mu.Lock()
	w.queue.Remove(element)
	w.mu.Unlock()
	if len(call.admitted) > 0 && <-call.admitted {
		w.leave()
	}
	return errInterrupted
}

// refuses reports whether enter would return errNoRoom at once, and counts that as a refusal.
func (w *window) refuses(now, deadline time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.refusesLocked(now, deadline)
}

func (w *window) refusesLocked(now, deadline time.Time) bool {
	oldest := w.queue.Front()
	if oldest == nil || deadline.IsZero() || now.Sub(oldest.Value.(*queuedCall).since) <= w.patienceLocked(now, deadline)/2 {
		return false
	}
	w.size.refused++
	return true
}

// patienceLocked returns the time for which a new call may queue.
func (w *window) patienceLocked(now, deadline time.Time) time.Duration {
	if w.size.isOverloaded(now) {
		return deadline.Sub(now) / 8 // a longer queue serves no more calls, and leaves each of them less time
	}
	return deadline.Sub(now) / 2
}

// answered notes the latency of a call that had this much time in all. Zero means no limit.
func (w *window) answered(latency, limit time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.size.answered(latency, limit)
}

// missed notes that a call had no answer at its deadline.
func (w *window) missed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.size.missed++
}

// leave passes the free places on to the first calls that can still use them.
func (w *window) leave() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.size.adapt(now, w.inFlight)
	for w.inFlight--; w.inFlight < w.size.calls && w.queue.Len() > 0; {
		call := w.queue.Remove(w.queue.Front()).(*queuedCall)
		hasTime := call.latest.IsZero() || now.Before(call.latest)
		if call.admitted <- hasTime; hasTime {
			w.inFlight++
		}
	}
}
