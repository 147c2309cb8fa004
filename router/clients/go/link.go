package wardlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

// maxLines keeps a client from using all the memory that a gateway has for sockets.
const maxLines = 6

// A link carries calls to the gateways. All use its first line, except the waits for which that has no room.
type link struct {
	settings  Dialer
	observer  *observer
	gateways  []*gateway
	hasChoice atomic.Bool     // a new connection may reach another gateway
	ctx       context.Context // ends when the client has finished closing
	cancel    context.CancelCauseFunc
	lines     [maxLines]line
	retries   retryBudget

	unseenFailures atomic.Int64 // the failed acquires that no gateway has heard of yet
}

type gateway struct {
	address string
	url     *url.URL
}

// A line uses one socket at a time, from its first call on.
type line struct {
	waits semaphore

	mu      sync.Mutex
	current *future[*socket]
	spare   *socket // takes the place of the current one when that ends
	failed  failures
}

func newLink(settings Dialer, observer *observer, addresses []string) (*link, error) {
	gateways, err := parseGateways(addresses)
	if err != nil {
		return nil, err
	}
	l := &link{settings: settings, observer: observer, gateways: gateways}
	l.hasChoice.Store(len(l.gateways) > 1)
	for i := range l.lines {
		l.lines[i].waits = make(semaphore, maxWaitsInFlight)
	}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	return l, nil
}

func (l *link) close() { l.cancel(closedError()) }

// reserveWait returns a line on which it has acquired room for a wait, or nil if one of the contexts ends first.
func (l *link) reserveWait(ctx, owner context.Context) *line {
	for i := range l.lines {
		if l.lines[i].waits.tryAcquire() {
			return &l.lines[i]
		}
	}
	if line := &l.lines[rand.N(maxLines)]; line.waits.acquire(ctx, owner, nil) {
		return line
	}
	return nil
}

// socket returns the line's open socket, or the attempt to open one, which all its calls share.
func (l *link) socket(line *line) *future[*socket] {
	line.mu.Lock()
	defer line.mu.Unlock()
	if line.current == nil || line.current.isDone() && !isOpen(line.current) {
		var pause time.Duration
		if last := line.current; last != nil && last.err != nil {
			pause = backoff()
		} else if last != nil {
			// Only a socket that has just opened leaves a pause, in case a gateway closes each one at once.
			pause = backoff() - time.Since(last.value.opened)
			line.failed = line.failed.after(last.value)
		}
		failed, spare := line.failed, line.spare
		if line.spare = nil; spare != nil {
			spare.isUsed.Store(true)
		}
		line.current = start(func() (s *socket, err error) {
			if s = spare; s == nil || s.ctx.Err() != nil {
				time.Sleep(pause)
				if s, err = l.connect(line, failed); err != nil {
					return nil, err
				}
			}
			l.use(line, s)
			return s, nil
		})
	}
	return line.current
}

// use announces the line's new socket, and looks after its end.
func (l *link) use(line *line, s *socket) {
	l.observer.emit(ClientEvent{Type: EventConnected, Address: s.gateway.address})
	context.AfterFunc(s.ctx, func() {
		switch {
		case l.ctx.Err() != nil:
		case s.wasClosedAsPlanned():
			l.socket(line)
		default:
			l.observer.warn("the connection is broken", "gateway", s.gateway.address, "error", context.Cause(s.ctx))
		}
	})
}

// openSocket returns the socket of the first line, or nil if the client has no connection.
func (l *link) openSocket() *socket {
	line := &l.lines[0]
	line.mu.Lock()
	defer line.mu.Unlock()
	if line.current.isDone() && isOpen(line.current) {
		return line.current.value
	}
	return nil
}

func isOpen(f *future[*socket]) bool { return f.err == nil && f.value.ctx.Err() == nil }

// stagger returns the time after which the next of so many targets is dialed: at most that for which a keep-alive waits.
func (l *link) stagger(targets int) time.Duration {
	return min(l.settings.TTL/6, giveUpAfter/time.Duration(targets+1))
}

// connectingKey marks the context of [Dialer.Token] with the line that waits for it.
type connectingKey struct{}

// connect tries each gateway once.
func (l *link) connect(line *line, failed failures) (*socket, error) {
	ctx, cancel := context.WithTimeout(context.WithValue(l.ctx, connectingKey{}, line), giveUpAfter)
	defer cancel()
	gateways := failed.orderGateways(l.gateways, l.settings.InOrder)
	dial := func(g *gateway) (connection, *Error) { return l.dial(ctx, g, failed) }
	c, errs := race(ctx, gateways, l.stagger(len(gateways)), dial)
	if errs == nil {
		return newSocket(l.ctx, c, func(s *socket) { l.move(line, s, nil) }), nil
	}
	// A refusal is final only if no other gateway is worth waiting for.
	causes, isFinal := make([]error, len(errs)), true
	for i, err := range errs {
		causes[i], isFinal = err, isFinal && err.Code != ErrUnavailable
	}
	if isFinal || len(errs) == 1 {
		return nil, errs[0]
	}
	return nil, newError(ErrUnavailable, errors.Join(causes...), "cannot connect to any gateway")
}
