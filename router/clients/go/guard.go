package wardlock

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// A State says whether a guard can be relied on.
type State int

// The states of a guard.
const (
	Held     State = iota + 1
	Jeopardy       // still held, but less than half of the session's TTL is left: do not start long work
	Lost           // lost or released; this is final
)

func (s State) String() string {
	if s < Held || s > Lost {
		return fmt.Sprintf("State(%d)", int(s))
	}
	return [...]string{Held: "held", Jeopardy: "jeopardy", Lost: "lost"}[s]
}

// A guard is the part that locks, sets and leaderships share. A registration has one for each of its sessions.
type guard struct {
	session    *Session
	claim      *claim
	origin     *acquisition // nil for a registration
	lockDelay  time.Duration
	acquired   time.Time
	giveBack   func(context.Context) error // releases the grants in the cluster
	ctx        context.Context
	cancel     context.CancelCauseFunc
	changing   chan struct{}                    // a mutex that orders the calls that change the grants, the release among them
	reported   atomic.Pointer[future[struct{}]] // if set, the release waits for it
	onChange   func()                           // set by a registration, which outlasts the guard and reports its own end
	superseded context.Context                  // set by a registration; ends when its instance no longer depends on this session

	// The session's mutex guards these fields.
	grants      []grant // one for each key of the claim
	leaseEnd    time.Time
	leaseTimer  *time.Timer
	converting  bool
	convertedTo Mode
	seen        bool // a keep-alive has been sent since the grant
	changed     chan struct{}
}

type grant struct {
	Name  string `json:"lockName"`
	ID    string `json:"lockId"`
	Token uint64 `json:"fencingToken"`
}

// adopt makes the guard one of the session's. It is lost at once if the session or the lease has ended.
func (g *guard) adopt(ctx context.Context, s *Session, c *claim, leaseEnd time.Time) error {
	g.session, g.claim, g.changing = s, c, make(chan struct{}, 1)
	g.ctx, g.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	g.acquired = time.Now()
	c.granted()
	c.countHolder(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checkLocked()
	if s.guards[g] = struct{}{}; s.ctx.Err() != nil {
		g.loseLocked("its session ended before the grant arrived", nil)
	} else if s.inJeopardy {
		s.client.observer.emitFor(g.ctx, ClientEvent{Type: EventJeopardy, Name: c.keys[0].name})
	}
	if g.setLeaseLocked(leaseEnd); g.ctx.Err() != nil && s.client.ctx.Err() != nil {
		return closedError()
	}
	return context.Cause(g.ctx)
}

// Context returns a context that is cancelled when the guard is lost or released. [context.Cause] then returns the
// same as Err. It has the values of the context with which the guard was acquired, but does not end with that one.
func (g *guard) Context() context.Context {
	return &checkedContext{Context: g.ctx, check: g.check, guard: g}
}

// Err returns nil while the guard is held, and afterwards an error with [ErrLost] or [ErrReleased].
func (g *guard) Err() error {
	g.check()
	return context.Cause(g.ctx)
}

// State returns the state at this moment.
func (g *guard) State() State {
	g.session.mu.Lock()
	defer g.session.mu.Unlock()
	switch g.checkLocked(); {
	case g.ctx.Err() != nil:
		return Lost
	case g.session.inJeopardy:
		return Jeopardy
	}
	return Held
}

// Changed returns a channel that is closed when the state changes next, or already if the guard is lost. To miss no
// change, call it before State.
func (g *guard) Changed() <-chan struct{} {
	g.session.mu.Lock()
	defer g.session.mu.Unlock()
	if g.ctx.Err() != nil {
		return g.ctx.Done()
	}
	if g.changed == nil {
		g.changed = make(chan struct{})
	}
	return g.changed
}

func (g *guard) notifyLocked() {
	if g.onChange != nil {
		g.onChange()
	}
	if g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
}

func (g *guard) grant(i int) grant {
	g.session.mu.Lock()
	defer g.session.mu.Unlock()
	return g.grants[i]
}

func (g *guard) check() {
	g.session.mu.Lock()
	defer g.session.mu.Unlock()
	g.checkLocked()
}

func (g *guard) checkLocked() {
	g.session.checkLocked()
	g.checkLeaseLocked()
}

func (g *guard) checkLeaseLocked() {
	if !g.leaseEnd.IsZero() && left(g.leaseEnd) <= 0 {
		g.loseLocked("its lease has expired", nil)
	}
}

func (g *guard) setLeaseLocked(end time.Time) {
	if g.leaseTimer != nil {
		g.leaseTimer.Stop()
	}
	g.leaseEnd = end
	if g.checkLeaseLocked(); !end.IsZero() && g.ctx.Err() == nil {
		g.leaseTimer = time.AfterFunc(left(end), g.check)
	}
}

func (g *guard) loseLocked(reason string, cause error) {
	if g.ctx.Err() != nil {
		return
	}
	g.markLostLocked(reason, cause)
	// The cluster may still count the guard as held. It is released after the lock delay, which a release would cut
	// short.
	go func() {
		sleep(g.session.life, g.lockDelay)
		g.finish(context.Background())
	}()
}

func (g *guard) markLostLocked(reason string, cause error) {
	g.endLocked(g.lostError(reason, cause))
	g.emitEnd(ClientEvent{Type: EventLost, Reason: reason})
}

func (g *guard) emitEnd(event ClientEvent) {
	if g.onChange == nil {
		event.Name = g.claim.keys[0].name
		g.session.client.observer.emitFor(g.ctx, event)
	}
}

func (g *guard) lostError(reason string, cause error) error {
	return newError(ErrLost, cause, "lost %s: %s", describe(g.claim.keys), reason)
}

var errReleased = newError(ErrReleased, nil, "the guard is released")

// endLocked ends the guard for its owner. That comes before its end in the cluster (rule 6).
func (g *guard) endLocked(cause error) {
	g.cancel(cause)
	g.claim.countHolder(-1)
	g.notifyLocked()
	g.setLeaseLocked(time.Time{})
	delete(g.session.guards, g)
}

// finish ends the guard in the cluster, and frees its claim. If ctx ends first, that goes on in the background.
func (g *guard) finish(ctx context.Context) error {
	if report := g.reported.Load(); report != nil {
		select {
		case <-report.done:
		case <-ctx.Done():
			return g.finishLater()
		}
	}
	select {
	case g.changing <- struct{}{}:
		err := g.giveBack(ctx)
		<-g.changing
		if ctx.Err() == nil || codeOf(err) != ErrOutcomeUnknown {
			g.claim.free()
			return err
		}
	case <-ctx.Done():
	}
	return g.finishLater()
}

func (g *guard) finishLater() error {
	go g.finish(context.Background())
	return newError(ErrOutcomeUnknown, nil, "the release of %s goes on in the background", describe(g.claim.keys))
}

// releaseWait is the time for which a caller waits for the answer to a release, unless the session is lost before.
const releaseWait = 30 * time.Second

// staleDeadline is the age from which the deadline of an acquire was evidently meant for its wait only.
const staleDeadline = time.Second

// releaseInTime releases the guard for a caller without a context, which keeps to the deadline of its acquire.
func (g *guard) releaseInTime() error {
	deadline := g.origin.deadline
	if deadline.IsZero() || time.Since(deadline) > staleDeadline || time.Until(deadline) > releaseWait {
		return g.release(context.Background())
	}
	ctx, cancel := context.WithTimeout(context.Background(), max(time.Until(deadline), 0)+g.graceLeft())
	defer cancel()
	if err := g.release(ctx); codeOf(err) != ErrOutcomeUnknown {
		return err
	}
	return nil
}

// releaseWithGrace releases the guard, and returns a little after ctx has ended at the latest.
func (g *guard) releaseWithGrace(ctx context.Context) error {
	limit, cancel := context.WithTimeout(context.Background(), releaseWait)
	defer cancel()
	defer cancelAfter(ctx, g.graceLeft(), limit, cancel)()
	return g.release(limit)
}

// graceLeft returns the grace of the release. A grant that has arrived after the deadline has used some of it.
func (g *guard) graceLeft() time.Duration {
	if g.origin.deadline.IsZero() {
		return grace
	}
	return grace - min(max(g.acquired.Sub(g.origin.deadline), 0), grace)
}

func (g *guard) release(ctx context.Context) error {
	g.session.mu.Lock()
	g.checkLocked()
	ended := context.Cause(g.ctx)
	if ended == nil {
		g.endLocked(errReleased)
		g.emitEnd(ClientEvent{Type: EventReleased, Duration: time.Since(g.acquired)})
	}
	g.session.mu.Unlock()
	if ended == error(errReleased) {
		return nil
	} else if ended != nil {
		g.releaseKept(ctx)
		return ended
	}
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > releaseWait {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, releaseWait)
		defer cancel()
	}
	err := g.finish(ctx)
	if codeOf(err) == "expired" {
		return g.lostError("it had ended before the release", err)
	}
	return err
}

// change runs a call that changes the guard, after the earlier ones. If ctx ends first, the call finishes in the
// background.
func (g *guard) change(ctx context.Context, call func() error) error {
	if ctx.Err() != nil {
		return interrupted(ctx, nil)
	}
	f := start(func() (struct{}, error) {
		g.changing <- struct{}{}
		defer func() { <-g.changing }()
		if err := g.Err(); err != nil {
			return struct{}{}, err
		}
		err := call()
		if codeOf(err) == "expired" {
			g.session.mu.Lock()
			g.loseLocked("the cluster has ended it", err)
			g.session.mu.Unlock()
		}
		if ended := g.Err(); ended != nil {
			return struct{}{}, ended
		}
		return struct{}{}, err
	})
	select {
	case <-f.done:
		return f.err
	case <-ctx.Done():
		return newError(ErrOutcomeUnknown, withReason(ctx, nil), "the change may have been applied")
	}
}

// verifyGuards asks the cluster about the locks and leaderships that have been held since the last keep-alive, because
// a keep-alive does not show that an operator has broken one (rule 3). If a question fails, the next round asks again.
func (s *Session) verifyGuards() {
	type check struct {
		Name  string `json:"name"`
		Token uint64 `json:"fencingToken"`
		guard *guard
	}
	var locks, leaderships []check
	var longestName int
	s.mu.Lock()
	for g := range s.guards {
		for _, held := range g.grants {
			if c := (check{held.Name, held.Token, g}); g.seen && g.claim.keys[0].kind == KindLock {
				locks, longestName = append(locks, c), max(longestName, len(c.Name))
			} else if g.seen {
				leaderships = append(leaderships, c)
			}
		}
		g.seen = true
	}
	s.mu.Unlock()

	broken := func(c check) {
		s.mu.Lock()
		defer s.mu.Unlock()
		// A conversion ends the old token, too.
		if !c.guard.converting && slices.ContainsFunc(c.guard.grants, func(g grant) bool { return g.Token == c.Token }) {
			c.guard.loseLocked("the cluster has ended it, or an operator has broken it", nil)
		}
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.ttl)
	defer cancel()
	// A call takes 128 checks and 64 KiB. JSON needs up to six bytes for a character.
	for checks := range slices.Chunk(locks, min(128, 65_000/(6*longestName+50))) {
		var verdicts struct{ Results []struct{ Valid bool } }
		r := &request{Method: http.MethodPost, Path: "/fence/check", Body: map[string]any{"checks": checks}, class: classUrgent}
		if s.do(ctx, s.ctx, r, &verdicts) == nil && len(verdicts.Results) == len(checks) {
			for i, verdict := range verdicts.Results {
				if !verdict.Valid {
					broken(checks[i])
				}
			}
		}
	}
	for _, c := range leaderships {
		var leader Leader
		err := s.do(ctx, s.ctx, &request{Method: http.MethodGet, Path: electionPath(c.Name), class: classUrgent}, &leader)
		if err == nil && leader.Token != c.Token || errors.Is(err, ErrNoLeader) {
			broken(c)
		}
	}
}

// describe returns names for a message, such as `lock "a", "b"`.
func describe(keys []key) string {
	names := make([]string, len(keys))
	for i, k := range keys {
		names[i] = fmt.Sprintf("%q", k.name)
	}
	return fmt.Sprintf("%s %s", keys[0].kind, strings.Join(names, ", "))
}

// A checkedContext reads the clock whenever it is asked (rule 2). After the process was paused, its first question
// thus finds the loss, even if no timer has fired yet.
type checkedContext struct {
	context.Context
	check  func()
	guard  *guard // set if the context ends with a lock or a leadership
	isWork bool   // the context is that of a function under the guard
}

func (c *checkedContext) Done() <-chan struct{} { c.check(); return c.Context.Done() }
func (c *checkedContext) Err() error            { c.check(); return c.Context.Err() }

func (c *checkedContext) Value(key any) any {
	if c.check(); key == (holderKey{}) && c.guard != nil {
		return c
	}
	return c.Context.Value(key)
}
