package wardlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

// A Registration keeps an instance registered, through any outage. Its methods are safe for concurrent use.
type Registration struct {
	client     *Client
	id         *instanceID
	instance   Instance
	registered time.Time
	ctx        context.Context
	cancel     context.CancelCauseFunc
	stale      chan struct{} // has a value if the cluster may lack the instance or its latest health

	// The id's turn guards these fields.
	revision uint64 // that of the latest write of the instance
	since    string // a watch token from before the instance was last seen, unless reads are denied

	// A session's mutex comes before this one, so no method of a guard is called under it.
	mu        sync.Mutex
	health    Health
	term      *guard               // stands for the instance in one session
	isListed  bool                 // the cluster has accepted the instance in the term's session
	supersede []context.CancelFunc // one for each term whose session may list the instance, the latest last
	changed   chan struct{}
}

// Register registers an instance until it is deregistered or the client is closed. If its session is lost, as in a long
// outage, the client registers it again with its latest health, for as long as that takes, and tells [Dialer.Logger].
//
// The last one to register an id has it. An earlier registration of this client is lost at once. One of another client
// is in [Jeopardy] until the later instance is gone, and then comes back. If an operator removes the instance, the
// registration is lost. The client notices each of these within four seconds.
func (c *Client) Register(ctx context.Context, instance Instance) (*Registration, error) {
	instance.Tags, instance.Metadata = slices.Clone(instance.Tags), maps.Clone(instance.Metadata)
	r := &Registration{
		client: c, id: c.instances.use(instance.Service, instance.ID), instance: instance,
		health: cmp.Or(instance.Health, Passing), stale: make(chan struct{}, 1),
	}
	r.ctx, r.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	err := r.beginTerm(ctx)
	if err == nil {
		term, _ := r.currentTerm()
		err = term.change(ctx, func() error { return r.put(term, true) })
	}
	if err != nil {
		if r.end(errReleased) {
			go r.remove(context.Background())
		}
		return nil, err
	}
	r.registered = time.Now()
	go r.keep()
	return r, nil
}

// SetHealth reports the health of the instance. An outage does not lose it: the client sends the latest health as soon
// as it can, also after [ErrUnavailable] or [ErrOutcomeUnknown]. While the instance waits to be registered again,
// SetHealth returns nil at once.
func (r *Registration) SetHealth(ctx context.Context, health Health) error {
	if ctx.Err() != nil {
		return interrupted(ctx, nil)
	}
	// The cluster's refusal could come too late for the caller, and would keep the instance from coming back.
	if health != Passing && health != Warning && health != Critical {
		return newError("invalid-field", nil, "the health must be passing, warning or critical, and is %q", health)
	}
	r.mu.Lock()
	r.health = health
	r.mu.Unlock()
	term, isListed := r.currentTerm()
	if !isListed {
		r.markStale()
		return r.Err()
	}
	err := term.change(ctx, func() error { return r.put(term, false) })
	if err != nil && codeOf(err) != ErrAccessDenied {
		r.markStale()
	}
	if r.Err() != nil || codeOf(err) == ErrLost || err == error(errTaken) {
		return r.Err()
	}
	return err
}

// Deregister removes the instance, as [Lock.Unlock] releases a lock. If its session is lost, Deregister returns nil, and
// the removal goes on in the background.
func (r *Registration) Deregister() error {
	if r.check(); !r.end(errReleased) {
		if err := r.Err(); err != error(errReleased) {
			return err
		}
		return nil
	}
	r.emit(ClientEvent{Type: EventReleased, Duration: time.Since(r.registered)})
	switch err := r.remove(context.Background()); codeOf(err) {
	case "no-such-instance", "foreign-instance", ErrLost:
		return nil
	default:
		return err
	}
}

// Context returns a context that is cancelled when the registration has ended for good: it is deregistered, the client
// has registered the id again or is closed, an operator has removed it, or the cluster denies access. [context.Cause]
// then returns the same as Err. It has the values of the context of [Client.Register], but does not end with that one.
func (r *Registration) Context() context.Context {
	return &checkedContext{Context: r.ctx, check: r.check}
}

// Err returns nil until the registration has ended for good, and afterwards an error with [ErrLost] or [ErrReleased].
func (r *Registration) Err() error {
	r.check()
	return context.Cause(r.ctx)
}

// State returns the state at this moment. It is [Jeopardy] while the instance waits to be registered again.
func (r *Registration) State() State {
	if r.Err() != nil {
		return Lost
	}
	if term, isListed := r.currentTerm(); isListed && term.State() == Held {
		return Held
	}
	return Jeopardy
}

// Changed returns a channel that is closed when the state may have changed, or already if the registration has ended.
// To miss no change, call it before State.
func (r *Registration) Changed() <-chan struct{} {
	r.check()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		return r.ctx.Done()
	}
	if r.changed == nil {
		r.changed = make(chan struct{})
	}
	return r.changed
}

// keep registers the instance again whenever the cluster may lack it, until the registration ends.
func (r *Registration) keep() {
	defer context.AfterFunc(r.client.ctx, r.check)()
	for r.Err() == nil {
		term, _ := r.currentTerm()
		select {
		case <-term.ctx.Done():
		case <-r.stale:
		case <-r.ctx.Done():
		case <-time.After(r.checkPause()):
			if r.verify(term) {
				continue
			}
		}
		r.restore()
	}
}

// restore retries until the cluster has the instance with its latest health, or the registration has ended.
func (r *Registration) restore() {
	warnedAt, wasLost, wasTaken := time.Now(), false, false
	for failures, pause := 0, backoff(); r.Err() == nil; failures++ {
		term, _ := r.currentTerm()
		isLost := term.Err() != nil
		if isLost && !wasLost && r.Err() == nil {
			wasLost = true
			r.warn("the session of an instance is lost; registering it again", "error", term.Err())
		}
		if !sleep(r.ctx, pause) {
			return
		}
		err := r.putAgain(isLost)
		switch pause = longBackoff(failures); {
		case r.Err() != nil:
		case err == nil:
			if wasLost || wasTaken {
				r.warn("the instance is registered again")
			}
			return
		case codeOf(err) == ErrAccessDenied:
			r.lose("the cluster refuses it", err)
		case err == error(errTaken):
			if pause = r.checkPause(); !wasTaken {
				wasTaken = true
				r.warn("another client has registered the id; waiting until it is free")
			}
		case time.Since(warnedAt) >= warningInterval:
			warnedAt = time.Now()
			r.warn("cannot register an instance, and keeps trying", "error", err)
		}
	}
}

func (r *Registration) putAgain(inNewSession bool) error {
	if inNewSession {
		if err := r.beginTerm(r.ctx); err != nil {
			return err
		}
	}
	term, _ := r.currentTerm()
	return term.change(r.ctx, func() error { return r.put(term, false) })
}

// beginTerm reserves the instance's name in a live session.
func (r *Registration) beginTerm(ctx context.Context) error {
	claim, err := r.client.pool.claim(ctx, &acquisition{keys: []key{r.id.key}, waits: true})
	if err != nil {
		return err
	}
	s, err := claim.session(ctx)
	if err != nil {
		claim.free()
		return err
	}
	superseded, supersede := context.WithCancel(r.ctx)
	term, remove := &guard{onChange: r.notify, superseded: superseded}, r.removal(s)
	term.giveBack = func(ctx context.Context) error { return s.settle(ctx, classCleanup, remove, nil) }
	if err := term.adopt(r.ctx, s, claim, time.Time{}); err != nil {
		supersede()
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.supersede = append(r.supersede, supersede); r.ctx.Err() != nil {
		go term.release(context.Background())
		return context.Cause(r.ctx)
	}
	r.term, r.isListed = term, false
	return nil
}

// put sends the instance with its latest health. Only the first one takes the id from another owner.
func (r *Registration) put(term *guard, isFirst bool) error {
	if !r.id.turn.acquire(r.ctx, term.ctx, nil) {
		return cmp.Or(r.Err(), term.Err())
	}
	defer r.id.turn.release()
	var err error
	if isFirst {
		r.since, err = r.client.serviceToken(r.ctx, term.ctx, r.instance.Service)
	} else {
		_, err = r.look(term)
	}
	if err := cmp.Or(r.Err(), err); err != nil {
		return err
	}
	s := term.session
	r.id.addSession(s)
	r.mu.Lock()
	body := fields{
		"sessionId": s.id, "address": r.instance.Address, "port": r.instance.Port, "weight": cmp.Or(r.instance.Weight, 1),
		"tags": r.instance.Tags, "metadata": r.instance.Metadata, "health": r.health,
	}
	r.mu.Unlock()
	put := &request{Method: http.MethodPut, Path: r.id.path, Body: body, Key: rand.Text(), changes: true}
	// The call outlives its caller, so that it cannot overtake a later one and bring the instance back.
	var written struct{ Revision uint64 }
	if err := s.do(context.Background(), s.life, put, &written); err != nil {
		return err
	}
	r.revision = written.Revision
	if earlier := r.id.take(r, s); earlier != nil {
		earlier.lose("a later registration has replaced it", nil)
	}
	r.setListed(term, true)
	return nil
}

// remove ends the instance in the cluster, after the registration has ended.
func (r *Registration) remove(ctx context.Context) error {
	defer r.client.instances.leave(r.id, r)
	term, _ := r.currentTerm()
	if term == nil {
		return nil
	}
	err := term.release(ctx)
	// After an outage, the cluster lists the instance of a lost session until that has expired there, too.
	for _, s := range r.id.lostSessions() {
		go r.client.link.do(context.Background(), r.client.ctx, r.removal(s), nil)
	}
	return err
}

// removal returns the request that removes the instance if it belongs to the session.
func (r *Registration) removal(s *Session) *request {
	path := r.id.path + "?sessionId=" + s.id
	return &request{Method: http.MethodDelete, Path: path, Key: rand.Text(), persists: true}
}

func (r *Registration) check() {
	if r.client.ctx.Err() != nil {
		r.lose("the client is closed", ErrClosed)
	}
}

// lose ends the registration for good, against the will of its owner.
func (r *Registration) lose(reason string, cause error) {
	err := r.lostError(reason, cause)
	if !r.end(err) {
		return
	}
	r.emit(ClientEvent{Type: EventLost, Reason: reason})
	if cause != error(ErrClosed) {
		r.warn("a registration has ended", "error", err)
	}
	go r.remove(context.Background())
}

func (r *Registration) lostError(reason string, cause error) error {
	return newError(ErrLost, cause, "lost %s: %s", describe([]key{r.id.key}), reason)
}

// end reports whether this call has ended the registration. Its caller must then call remove.
func (r *Registration) end(cause error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		return false
	}
	r.cancel(cause)
	r.notifyLocked()
	return true
}

func (r *Registration) currentTerm() (term *guard, isListed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.term, r.isListed
}

// setListed records what the cluster has said in a term, which makes the earlier terms unnecessary.
func (r *Registration) setListed(term *guard, isListed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.term != term {
		return
	}
	for ; len(r.supersede) > 1; r.supersede = r.supersede[1:] {
		r.supersede[0]()
	}
	if r.isListed != isListed {
		r.isListed = isListed
		r.notifyLocked()
	}
}

func (r *Registration) markStale() {
	select {
	case r.stale <- struct{}{}:
	default:
	}
}

func (r *Registration) notify() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notifyLocked()
}

func (r *Registration) notifyLocked() {
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

func (r *Registration) emit(event ClientEvent) {
	event.Name = r.id.key.name
	r.client.observer.emitFor(r.ctx, event)
}

func (r *Registration) warn(message string, args ...any) {
	r.client.observer.warn(message, append([]any{"instance", r.id.key.name}, args...)...)
}
