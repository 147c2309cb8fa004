package wardlock

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/url"
	"os"
	"strings"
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
}

type gateway struct {
	address string
	url     *url.URL
}

// A line keeps at most one socket open, from its first call on.
type line struct {
	waits semaphore

	mu      sync.Mutex
	current *future[*socket]
	failed  failures
}

func newLink(settings Dialer, observer *observer, addresses []string) (*link, error) {
	if len(addresses) == 0 {
		list := cmp.Or(strings.Trim(os.Getenv("WARDLOCK_SERVER"), ", \r\n"), "http://127.0.0.1:7400")
		addresses = strings.Split(list, ",")
	}
	l := &link{settings: settings, observer: observer}
	for _, address := range addresses {
		address = strings.TrimRight(strings.TrimSpace(address), "/")
		u, err := url.Parse(address)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" {
			return nil, newError(ErrInvalid, nil, "the address %q is not a URL such as https://wl1:7400", address)
		}
		l.gateways = append(l.gateways, &gateway{address: address, url: u})
	}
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
		failed := line.failed
		line.current = start(func() (*socket, error) {
			time.Sleep(pause)
			return l.connect(line, failed)
		})
	}
	return line.current
}

func (l *link) isConnected() bool {
	line := &l.lines[0]
	line.mu.Lock()
	defer line.mu.Unlock()
	return line.current.isDone() && isOpen(line.current)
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
		address := c.gateway.url.Redacted()
		l.observer.emit(ClientEvent{Type: EventConnected, Address: address})
		return newSocket(l.ctx, c, func(s *socket) {
			if s.wasClosedAsPlanned() {
				l.socket(line)
			} else {
				l.observer.warn("the connection is broken", "gateway", address, "error", context.Cause(s.ctx))
			}
		}), nil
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
