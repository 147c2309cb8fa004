package wardlock

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"
)

// A ClientEventType says what a [ClientEvent] reports.
type ClientEventType string

// The types of a [ClientEvent], with the fields that they set.
const (
	EventConnected ClientEventType = "connected" // Address: a connection is open
	EventRetry     ClientEventType = "retry"     // Code: a call has failed, and is sent again
	EventJeopardy  ClientEventType = "jeopardy"  // Name: a guard has entered jeopardy
	EventLost      ClientEventType = "lost"      // Name, Reason: a guard is lost
	EventWaited    ClientEventType = "waited"    // Name, Duration, Acquired: an acquire or a campaign has returned
	EventReleased  ClientEventType = "released"  // Name, Duration: a guard is released after it was held for this long
	EventRan       ClientEventType = "ran"       // Name, Duration, Outcome: a job has run here
	EventSkipped   ClientEventType = "skipped"   // Name, Reason: a job is running elsewhere, or is not due
)

// A ClientEvent is something that has happened in the client. See [Dialer.OnEvent].
type ClientEvent struct {
	Type    ClientEventType
	Address string
	Code    Code
	// Name is that of the lock, election or instance. For a set it is that of the first member.
	Name     string
	Reason   string
	Duration time.Duration
	Acquired bool
	// Outcome is "succeeded", "failed", "timed-out" or "lost".
	Outcome string
}

// An observer passes events and log lines to the user's code. Its methods never block, so they can be called with a
// mutex held.
type observer struct {
	hook          func(ClientEvent)
	contextHook   func(context.Context, ClientEvent)
	logger        *slog.Logger
	events, lines callbackQueue
}

// emit reports an event that belongs to no single call.
func (o *observer) emit(event ClientEvent) { o.emitFor(context.Background(), event) }

func (o *observer) emitFor(ctx context.Context, event ClientEvent) {
	if o.hook != nil {
		o.events.add(func() { o.hook(event) })
	}
	if o.contextHook != nil {
		o.events.add(func() { o.contextHook(context.WithoutCancel(ctx), event) })
	}
}

func (o *observer) warn(message string, args ...any) {
	o.lines.add(func() { cmp.Or(o.logger, slog.Default()).Warn("wardlock: "+message, args...) })
}

const maxQueuedCallbacks = 4096

// A callbackQueue runs functions in order, and drops new ones while it is full. It has a goroutine only while it has work.
type callbackQueue struct {
	mu      sync.Mutex
	pending []func() // the first one is running
}

func (q *callbackQueue) add(callback func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.pending) == 0 {
		go q.run(callback)
	}
	if len(q.pending) < maxQueuedCallbacks {
		q.pending = append(q.pending, callback)
	}
}

// run starts the next callback however this one ends, be it by a panic or by runtime.Goexit.
func (q *callbackQueue) run(callback func()) {
	defer func() {
		_ = recover()
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.pending[0], q.pending = nil, q.pending[1:]; len(q.pending) > 0 {
			go q.run(q.pending[0])
		}
	}()
	callback()
}
