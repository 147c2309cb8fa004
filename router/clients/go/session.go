package wardlock

import (
	"cmp"
	"context"
	"crypto/rand"
	mathrand "math/rand/v2"
	"net/http"
	"sync"
	"time"
)

// clockInterval is the longest time between two looks at the clock. Timers stand still while the machine is suspended.
const clockInterval = 500 * time.Millisecond

// SessionOptions are the settings of [Client.NewSession].
type SessionOptions struct {
	// TTL takes the place of [Dialer.TTL].
	TTL time.Duration
	// Metadata is shown to people who look at the session.
	Metadata map[string]string
	// Serial promises that the session releases nothing while it waits for a lock. If such sessions wait for each
	// other, one wait ends with [ErrDeadlock].
	Serial bool
}

// A Session is the cluster's record that a client is alive. Its guards are lost when it ends.
//
// The client opens and closes sessions as it needs them. Open one yourself only for nested locks of a [Hierarchy], for
// deadlock detection, or for another TTL, and pass it with [WithSession]. Such a session is not replaced when it is
// lost.
type Session struct {
	client *Client
	pool   *pool
	slot   *slot // nil for an explicit session
	id     string
	ttl    time.Duration
	ctx    context.Context // ends when the session is closed or lost
	cancel context.CancelCauseFunc
	life   context.Context // ends when the session is no longer kept alive, which can be long after its close
	end    context.CancelCauseFunc
	close  func() error // waits for the work of a closed session, once
	delete func() error // ends the session in the cluster, once

	mu         sync.Mutex // also guards the mutable fields of the session's guards
	deadline   time.Time
	inJeopardy bool
	guards     map[*guard]struct{}
	lockDelay  time.Duration     // the longest lock delay of the guards that were lost with the session
	instances  []context.Context // each ends when an instance that was lost with the session no longer depends on it
	use        use
	seq, low   uint64
	open       map[uint64]bool // the numbers of the calls whose answers are still needed
}

// NewSession opens a session, and keeps it alive until it is closed or lost.
func (c *Client) NewSession(ctx context.Context, options SessionOptions) (*Session, error) {
	p := newPool(c)
	s, err := c.openSession(ctx, p, nil, options)
	if err != nil {
		return nil, err
	}
	p.explicit = s
	return s, nil
}

func (c *Client) openSession(ctx context.Context, p *pool, slot *slot, options SessionOptions) (*Session, error) {
	ttl := cmp.Or(options.TTL, c.settings.TTL).Truncate(time.Millisecond)
	if err := checkTTL(ttl); err != nil {
		return nil, err
	}
	body := map[string]any{
		"clientId": c.settings.ClientID, "ttl": seconds(ttl), "metadata": options.Metadata, "serial": options.Serial,
	}
	var opened struct{ SessionID string }
	var r *request
	// A session that took long to open would start in jeopardy. It holds nothing, and is left to expire.
	for try := 0; r == nil || left(r.firstSent.Add(ttl/2)) <= 0; try++ {
		if try == 3 {
			return nil, newError(ErrUnavailable, nil, "opening a session takes more than half of its TTL of %v", ttl)
		}
		r = post("/sessions", body)
		if r.Key, r.patience = rand.Text(), ttl/2; slot != nil {
			r.class = classUrgent // many acquires may wait for it
		}
		if err := c.link.do(ctx, c.ctx, r, &opened); err != nil {
			return nil, err
		}
	}
	s := &Session{client: c, pool: p, slot: slot, id: opened.SessionID, ttl: ttl, deadline: safeEnd(r.firstSent, ttl)}
	s.guards, s.open = map[*guard]struct{}{}, map[uint64]bool{}
	s.life, s.end = context.WithCancelCause(context.Background())
	s.ctx, s.cancel = context.WithCancelCause(s.life)
	s.close, s.delete = sync.OnceValue(s.closeNow), sync.OnceValue(s.deleteNow)

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, closedError()
	}
	c.sessions[s] = struct{}{}
	go s.watchClock()
	go s.keepAlive(r.firstSent)
	return s, nil
}

func checkTTL(ttl time.Duration) error {
	if ttl < time.Second || ttl > 24*time.Hour {
		return newError(ErrInvalid, nil, "the TTL must be between 1s and 24h, and is %v", ttl)
	}
	return nil
}

// ID returns the cluster's id of the session.
func (s *Session) ID() string { return s.id }

// Context returns a context that is cancelled when the session is lost or closed.
func (s *Session) Context() context.Context { return &checkedContext{Context: s.ctx, check: s.check} }

// Close ends this session in the way in which [Client.Close] ends all.
func (s *Session) Close() error {
	s.markClosed("the session is closed", nil)
	if s.hasWork() && calledByWork() {
		go s.client.closeSessions(s)
		return nil
	}
	return s.client.closeSessions(s)
}

func (s *Session) deleteNow() error {
	s.lose("the session is closed", nil)
	c := s.client
	defer c.disconnectIfDone()
	// A cluster that comes back gives each session a whole TTL, for which this one's locks would block their next holders.
	// So the request goes on until it is answered, or the client has finished closing.
	r := &request{Method: http.MethodDelete, Path: "/sessions/" + s.id, class: classUrgent, inDoubt: true, patience: s.ttl / 2}
	ending := start(func() (struct{}, error) { return struct{}{}, c.link.do(context.Background(), c.link.ctx, r, nil) })
	var err error
	select {
	case <-ending.done:
		err = ending.err
	case <-time.After(giveUpAfter):
		err = newError(ErrUnavailable, nil, "the cluster has not ended the session within %v", giveUpAfter)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.sessions, s)
	if isSessionGone(err) {
		return nil
	}
	return err
}

func isSessionGone(err error) bool {
	code := codeOf(err)
	return code == "session-ended" || code == "unknown-session"
}

// keepAlive extends the deadline (rules 1 and 3) until the session ends.
func (s *Session) keepAlive(sent time.Time) {
	for sleep(s.life, left(sent.Add(s.ttl*28/100+mathrand.N(s.ttl*5/100)))) {
		if s.pool.retire(s) {
			s.lose("the session is idle", nil)
			break
		}
		go s.verifyGuards()
		r := &request{Method: http.MethodPost, Path: "/sessions/" + s.id + "/keepalive", class: classUrgent, patience: s.ttl / 6}
		for s.do(s.life, s.life, r, nil) != nil {
			// Even a refused token may be replaced before the deadline.
			if !sleep(s.life, min(s.ttl/20, time.Second)) {
				break
			}
		}
		sent = r.lastSent
		s.extend(sent)
	}
	// The cluster may still have the session, with waits and with grants that arrived too late. Ending it counts as
	// a release, so that must not cut a lock delay short.
	s.mu.Lock()
	lockDelay, instances := s.lockDelay, s.instances
	s.mu.Unlock()
	if sleep(s.client.link.ctx, lockDelay) {
		// It would also unlist the instances before they are registered again.
		for _, superseded := range instances {
			<-superseded.Done()
		}
		<-s.workEnded()
		s.delete()
	}
}

func (s *Session) extend(sent time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.checkLocked(); s.life.Err() == nil {
		s.deadline = safeEnd(sent, s.ttl)
		s.checkLocked()
	}
}

// watchClock reports jeopardy and loss to those who wait for them instead of asking (rule 2).
func (s *Session) watchClock() {
	for pause := time.Duration(0); sleep(s.life, pause); {
		s.mu.Lock()
		s.checkLocked()
		for g := range s.guards {
			g.checkLeaseLocked()
		}
		if pause = left(s.deadline); !s.inJeopardy {
			pause -= s.ttl / 2
		}
		pause = min(pause, clockInterval)
		s.mu.Unlock()
	}
}

func (s *Session) check() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checkLocked()
}

func (s *Session) checkLocked() {
	remaining := left(s.deadline)
	if remaining <= 0 && s.life.Err() == nil {
		s.loseLocked("no keep-alive was answered within the session's TTL", nil)
		s.client.observer.warn("the session has expired", "session", s.id)
	}
	if inJeopardy := remaining < s.ttl/2; inJeopardy != s.inJeopardy {
		s.inJeopardy = inJeopardy
		for g := range s.guards {
			if g.notifyLocked(); inJeopardy {
				s.client.observer.emitFor(g.ctx, ClientEvent{Type: EventJeopardy, Name: g.claim.keys[0].name})
			}
		}
	}
}

func (s *Session) lose(reason string, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loseLocked(reason, cause)
}

func (s *Session) loseLocked(reason string, cause error) {
	s.end(newError(ErrLost, cause, "%s", reason))
	for g := range s.use.kept {
		s.lockDelay = max(s.lockDelay, g.lockDelay)
	}
	for g := range s.guards {
		s.lockDelay = max(s.lockDelay, g.lockDelay)
		if g.superseded != nil {
			s.instances = append(s.instances, g.superseded)
		}
		g.loseLocked(reason, cause)
	}
}

// do makes a call of the session. Its owner is the context of the session or of one of its guards.
func (s *Session) do(ctx, owner context.Context, r *request, result any) error {
	err := s.client.link.do(ctx, owner, r, result)
	if isSessionGone(err) {
		if s.life.Err() == nil {
			s.client.observer.warn("the cluster has ended the session", "session", s.id)
		}
		s.lose("the cluster has ended the session", err)
		err = context.Cause(owner)
	}
	if err != nil && owner.Err() != nil && s.client.ctx.Err() != nil {
		return closedError()
	}
	return err
}

// A callBody is the body of a call on a lock, a set or an election.
type callBody struct {
	SessionID   string            `json:"sessionId,omitempty"`
	LockID      string            `json:"lockId,omitempty"`
	Locks       []Member          `json:"locks,omitempty"`
	CandidateID string            `json:"candidateId,omitempty"`
	Value       string            `json:"value,omitempty"`
	Mode        Mode              `json:"mode,omitempty"`
	Permits     *int              `json:"permits,omitempty"`
	Hierarchy   bool              `json:"hierarchy,omitempty"`
	Wait        float64           `json:"wait,omitempty"`
	Lease       *float64          `json:"timeout,omitempty"`
	LockDelay   float64           `json:"lockDelay,omitempty"`
	AtLeast     float64           `json:"atLeast,omitempty"`
	Priority    int               `json:"priority,omitempty"`
	Metadata    map[string]string `json:"metadata,omitempty"`
	Cancel      bool              `json:"cancel,omitempty"`
	sequence
}

// A sequence lets the cluster recognize a retry (rule 5).
type sequence struct {
	Seq uint64 `json:"seq"`
	Low uint64 `json:"low"`
}

// begin numbers a call. The cluster remembers the call's result until finish is called with the number.
func (s *Session) begin() sequence {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seq++
	s.open[s.seq] = true
	for !s.open[s.low] {
		s.low++
	}
	return sequence{Seq: s.seq, Low: s.low}
}

func (s *Session) finish(call sequence) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, call.Seq)
}

func post(path string, body any) *request {
	return &request{Method: http.MethodPost, Path: path, Body: body, changes: true}
}

// settle makes a call until it is answered, the session is lost (rule 6), or ctx ends.
func (s *Session) settle(ctx context.Context, class class, r *request, result any) error {
	r.class, r.inDoubt = class, true
	return s.do(ctx, s.life, r, result)
}

// safeEnd returns the time before which the cluster cannot have seen d pass since start, even with a clock that runs
// 1 % faster.
func safeEnd(start time.Time, d time.Duration) time.Time { return start.Add(d - d/100) }

// left returns the time until t. The monotonic clock stops while the machine is suspended, and the wall clock can be
// set back, so the one that is further ahead counts.
func left(t time.Time) time.Duration {
	now := time.Now()
	return min(t.Sub(now), t.Round(0).Sub(now.Round(0)))
}

// seconds returns a duration as the API takes it, rounded up to milliseconds.
func seconds(d time.Duration) float64 {
	return float64((d + time.Millisecond - 1).Milliseconds()) / 1000
}
