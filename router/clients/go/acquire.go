package wardlock

import (
	"context"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"
)

// errTooOld says that the cluster has forgotten a request, because its session has made so many later ones.
const errTooOld Code = "request-too-old"

// An acquisition is a request for a lock, a set, a leadership or a job.
type acquisition struct {
	keys        []key
	path        string
	releasePath string
	body        callBody
	waits       bool

	session          *Session
	lease, lockDelay time.Duration

	holder    *guard    // the guard under which the caller works, if there is one
	deadline  time.Time // the caller's, if it has one
	isCounted bool      // a gateway knows that the acquire has failed, if it has, or it was only queued behind others
}

// granted is the response to an acquisition, a renewal or a conversion.
type granted struct {
	grant
	Locks    []grant `json:"locks"`
	WaitedMs int64   `json:"waitedMs"`
	IsLeader *bool   `json:"isLeader"`
}

// A refusal is the cluster's answer to a try. It also holds for the equal tries that were already queued in
// the process when that one was sent, so a burst of tries for a held lock needs only a few calls.
type refusal struct {
	body *callBody
	sent time.Time
	err  Error
}

func (a *acquisition) apply(options []Option) {
	for _, option := range options {
		option(a)
	}
}

// root returns the root of the hierarchy in which the acquisition asks for a lock, or "".
func (a *acquisition) root() string {
	if !a.body.Hierarchy && !strings.Contains(string(a.body.Mode), "intent") {
		return ""
	}
	name := a.keys[0].name
	return name[:strings.IndexByte(name, '}')+1]
}

// acquire makes g the guard of the acquisition's names.
func (c *Client) acquire(ctx context.Context, g *guard, a *acquisition, options []Option) (err error) {
	a.apply(options)
	p := c.pool
	if a.session != nil {
		p = a.session.pool
	}
	for _, k := range a.keys {
		if k.name == "" || !utf8.ValidString(k.name) {
			return newError("invalid-name", nil, "the name of %s is empty or not UTF-8", describe([]key{k}))
		}
	}
	began := time.Now()
	a.holder = holderOf(ctx)
	a.deadline, _ = ctx.Deadline()
	if a.waits && a.holder != nil {
		err = a.checkNesting(c)
	}
	if err == nil {
		err = a.obtain(ctx, g, p, began)
	}
	took, code := time.Since(began), codeOf(err)
	if !a.isCounted && (code == ErrUnavailable || code == ErrCancelled && took >= slowCall) {
		c.link.countUnseenFailure()
	}
	c.observer.emitFor(ctx, ClientEvent{Type: EventWaited, Name: a.keys[0].name, Duration: took, Acquired: err == nil})
	return err
}

// admit fails an acquire that its window would refuse. Asking before anything is allocated keeps a refusal much cheaper
// than a grant, so that an overloaded process still has its CPU for the others.
func (c *Client) admit(ctx context.Context, name string, waits bool) error {
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		return nil
	}
	class := classPlain
	if waits {
		class = classWait
	}
	if s := c.link.openSocket(); s == nil || !s.room[class].refuses(time.Now(), deadline) {
		return nil
	}
	c.link.countUnseenFailure()
	c.observer.emitFor(ctx, ClientEvent{Type: EventWaited, Name: name})
	return noRoomError()
}

// obtain makes requests until one is granted, or until no further one can help.
func (a *acquisition) obtain(ctx context.Context, g *guard, p *pool, began time.Time) error {
	if !a.waits && a.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, giveUpAfter)
		defer cancel()
	}
	var verdict *Error // the cluster's latest ErrWaitTimeout
	for {
		err := a.try(ctx, g, p, began)
		// The caller holds nothing yet, so a wait can go on in another session, or in another request.
		switch code := codeOf(err); {
		case g.session != nil: // the request was granted
			return err
		case code == ErrWaitTimeout && ctx.Err() == nil && !isEnding(ctx):
			verdict = err.(*Error)
		case code == ErrWaitTimeout:
			return timedOut(ctx, p.client.ctx, err.(*Error))
		// The request for the rest of the time has no answer yet, but the lock was busy a moment ago.
		case code == ErrUnavailable && verdict != nil && isEnding(ctx):
			return timedOut(ctx, p.client.ctx, verdict)
		case code == ErrLost && a.session == nil, code == errTooOld:
		// The cluster cancels a wait that is not sent again soon after its gateway or leader has failed.
		case code == ErrCancelled && ctx.Err() == nil:
		default:
			return err
		}
	}
}

// try makes one request.
func (a *acquisition) try(ctx context.Context, g *guard, p *pool, began time.Time) error {
	claim, err := p.claim(ctx, a)
	if err != nil {
		return err
	}
	if r := claim.names[0].refusal.Load(); r != nil && !a.waits && r.sent.After(began) && reflect.DeepEqual(r.body, &a.body) {
		claim.free()
		refused := r.err
		return &refused
	}
	s, err := claim.session(ctx)
	if err != nil {
		claim.setStalled(codeOf(err) == ErrUnavailable)
		claim.free()
		return a.explain(ctx, claim, err)
	}
	response, sent, err := a.send(ctx, s, claim)
	if err != nil {
		return a.explain(ctx, claim, err)
	}
	return a.hold(ctx, g, s, claim, response, sent)
}

// explain calls a lock busy without the cluster's answer if this client holds it.
func (a *acquisition) explain(ctx context.Context, claim *claim, err error) error {
	isExclusive := len(a.keys) == 1 && a.holdOf(0).mode == Exclusive
	if a.waits && isExclusive && codeOf(err) == ErrUnavailable && ctx.Err() != nil && claim.names[0].holders.Load() > 0 {
		return waitEnded(ctx, a.keys)
	}
	return err
}

// send makes the request in one session. If it fails, it cancels the request (rule 6) and frees the claim.
func (a *acquisition) send(ctx context.Context, s *Session, claim *claim) (granted, time.Time, error) {
	body := a.body
	body.SessionID, body.sequence = s.id, s.begin()
	r := post(a.path, &body)
	if r.isAcquire = true; a.waits {
		r.wait, r.class = &body.Wait, classWait
	}
	var response granted
	err := s.do(ctx, s.ctx, r, &response)
	if err == nil && response.IsLeader != nil && !*response.IsLeader {
		if err = newError(ErrHeld, nil, "%s has another leader", describe(a.keys)); a.waits {
			err = newError(ErrWaitTimeout, nil, "%s still has another leader", describe(a.keys))
		}
	}
	// The request is cancelled below, so the caller need not care whether it was granted.
	if codeOf(err) == ErrOutcomeUnknown && ctx.Err() != nil {
		err = interrupted(ctx, nil)
	}
	a.isCounted = r.isCounted
	claim.setStalled(codeOf(err) == ErrUnavailable)
	if err == nil {
		s.finish(body.sequence)
		return response, r.firstSent, nil
	}
	if e, ok := err.(*Error); ok && e.Code == ErrHeld {
		claim.names[0].refusal.Store(&refusal{&a.body, r.firstSent, *e})
	}
	if code := codeOf(err); code == errTooOld || r.inDoubt && !isRefusal(code) {
		go func() {
			s.withdraw(r.Path, body, nil)
			claim.free()
		}()
	} else {
		s.finish(body.sequence)
		claim.free()
	}
	return response, r.firstSent, err
}

// isRefusal reports whether the code proves that an acquisition neither waits nor has been granted.
func isRefusal(code Code) bool {
	return code == ErrHeld || code == ErrWaitTimeout || code == errSkipped || code == errStarting
}

// withdraw cancels a request that may be waiting or granted.
func (s *Session) withdraw(path string, body callBody, result any) {
	defer s.finish(body.sequence)
	body.Cancel = true
	if err := s.settle(context.Background(), classCancel, post(path, &body), result); err != nil && s.life.Err() == nil {
		s.client.observer.warn("cannot cancel a request", "path", path, "error", err)
	}
}

func (a *acquisition) hold(ctx context.Context, g *guard, s *Session, claim *claim, response granted, sent time.Time) error {
	g.origin, g.lockDelay = a, a.lockDelay
	for _, k := range a.keys {
		held := response.grant
		for _, member := range response.Locks {
			if member.Name == k.name {
				held = member
			}
		}
		held.Name = k.name
		g.grants = append(g.grants, held)
	}
	path, isSet := a.releasePath, response.Locks != nil
	g.giveBack = func(ctx context.Context) error { return g.releaseGrants(ctx, path, isSet) }
	var leaseEnd time.Time
	if a.body.Lease != nil {
		leaseEnd = safeEnd(sent, time.Duration(response.WaitedMs)*time.Millisecond+a.lease)
	}
	return g.adopt(ctx, s, claim, leaseEnd)
}

func (g *guard) releaseGrants(ctx context.Context, path string, isSet bool) error {
	type heldLock struct {
		Name string `json:"lockName"`
		ID   string `json:"lockId"`
	}
	var body struct {
		LockID string     `json:"lockId,omitempty"`
		Locks  []heldLock `json:"locks,omitempty"`
		sequence
	}
	if isSet {
		for _, held := range g.grants {
			body.Locks = append(body.Locks, heldLock{held.Name, held.ID})
		}
	} else {
		body.LockID = g.grants[0].ID
	}
	for {
		body.sequence = g.session.begin()
		err := g.session.settle(ctx, classCleanup, post(path, &body), nil)
		g.session.finish(body.sequence)
		// A release that the cluster no longer recognizes may not have been applied, and a second one does no harm.
		if codeOf(err) != errTooOld {
			return err
		}
	}
}
