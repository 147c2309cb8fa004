package wardlock

import (
	"context"
	"maps"
	"net/url"
	"time"
)

// A Mode says who else can hold a lock at the same time.
type Mode string

// The modes of a lock. The last three are for hierarchies.
const (
	Exclusive             Mode = "exclusive"
	Shared                Mode = "shared"
	Semaphore             Mode = "semaphore"
	IntentShared          Mode = "intent-shared"
	IntentExclusive       Mode = "intent-exclusive"
	SharedIntentExclusive Mode = "shared-intent-exclusive"
)

// An Option changes a request for a lock, a set or a leadership. A call fails if it does not have the option.
type Option func(*acquisition)

// WithMode sets the mode of a single lock. The default is [Exclusive].
func WithMode(mode Mode) Option { return func(a *acquisition) { a.body.Mode = mode } }

// WithPermits makes a single lock a semaphore with up to n holders. If its users give different numbers, the smallest
// one among the holders and the request applies.
func WithPermits(n int) Option { return func(a *acquisition) { a.body.Permits = &n } }

// WithLease makes a lock or a set expire after d, even while the process is alive. See [Lock.Renew].
func WithLease(d time.Duration) Option {
	timeout := seconds(d)
	return func(a *acquisition) { a.lease, a.body.Lease = d, &timeout }
}

// WithLockDelay keeps a lock or a set unavailable for d if it is lost instead of released.
func WithLockDelay(d time.Duration) Option {
	return func(a *acquisition) { a.lockDelay, a.body.LockDelay = d, seconds(d) }
}

// WithPriority sets the place in the queue: higher priorities are served first. The default is 0.
func WithPriority(priority int) Option { return func(a *acquisition) { a.body.Priority = priority } }

// WithMetadata adds notes that others see beside the holder.
func WithMetadata(metadata map[string]string) Option {
	return func(a *acquisition) { a.body.Metadata = maps.Clone(metadata) }
}

// WithSession makes the request in the given session. If the session already uses the name, the request waits for
// that to end.
func WithSession(s *Session) Option { return func(a *acquisition) { a.session = s } }

// Hierarchy holds a single lock such as "{warehouse}/aisle-3" as part of the hierarchy that its name describes. Two
// such locks exclude each other as if two processes held them. To lock a name below one that you hold in an intent
// mode, take both with [WithSession].
func Hierarchy() Option { return func(a *acquisition) { a.body.Hierarchy = true } }

// A Lock is a held lock. Its methods are safe for concurrent use.
type Lock struct{ guard }

// Lock acquires a lock, and waits in its queue until ctx ends. The error then wraps that of ctx, and the client
// withdraws the request in the background. The end of ctx has no effect on the lock once it is held.
//
// At the deadline of ctx, the error is [ErrWaitTimeout] if the lock is busy, and [ErrUnavailable] if the cluster has not
// answered. A client that is too busy to serve the call in time returns [ErrUnavailable] at once. If ctx is that of a
// guard which the call would wait for, the error is [ErrAlreadyHeld].
//
// One client has up to 16 waiters of a name and priority in the cluster, and any number of holders. Further calls wait
// in the process, by priority and then in their order of arrival.
func (c *Client) Lock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return c.lock(ctx, name, true, options)
}

// TryLock is like [Client.Lock], but fails with [ErrHeld] instead of waiting. Unless ctx has a deadline, it takes at
// most five seconds.
func (c *Client) TryLock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return c.lock(ctx, name, false, options)
}

func (c *Client) lock(ctx context.Context, name string, waits bool, options []Option) (*Lock, error) {
	if err := c.admit(ctx, name, waits); err != nil {
		return nil, err
	}
	l, path := new(Lock), lockPath(name)
	a := &acquisition{keys: []key{{KindLock, name}}, path: path + "/acquire", releasePath: path + "/release", waits: waits}
	if err := c.acquire(ctx, &l.guard, a, options); err != nil {
		return nil, err
	}
	return l, nil
}

func lockPath(name string) string { return "/locks/" + url.PathEscape(name) }

// Name returns the name of the lock.
func (l *Lock) Name() string { return l.grant(0).Name }

// Token returns the fencing token, which is higher than that of every earlier holder. Send it with each write, and
// have the storage reject a token that is lower than the highest it has seen.
func (l *Lock) Token() uint64 { return l.grant(0).Token }

// Unlock cancels the lock's context and releases the lock. It returns [ErrLost] if the lock was lost before, so the
// work may not have been protected. In an outage it waits until the session is lost, but at most 30 seconds; it
// then returns [ErrOutcomeUnknown], and the release goes on in the background. Calling it again does no harm.
//
// Unlock keeps to the deadline of the context with which the lock was acquired, unless that has passed more than a
// second ago. A release without an answer at that time goes on in the background, and Unlock returns nil.
func (l *Lock) Unlock() error { return l.releaseInTime() }

// Renew lets the lock's lease end d from now. The fencing token stays.
func (l *Lock) Renew(ctx context.Context, d time.Duration) error {
	return l.change(ctx, func() error {
		s, timeout, earliest := l.session, seconds(d), safeEnd(time.Now(), d)
		body := callBody{LockID: l.grant(0).ID, Lease: &timeout, sequence: s.begin()}
		defer s.finish(body.sequence)
		// A shorter lease may take effect in the cluster long before the answer arrives.
		s.mu.Lock()
		end := l.leaseEnd
		if d >= minLease && (end.IsZero() || earliest.Before(end)) {
			l.setLeaseLocked(earliest)
		}
		s.mu.Unlock()

		r := post(lockPath(l.Name())+"/renew", &body)
		err := s.do(ctx, l.ctx, r, nil)
		if err == nil {
			end = safeEnd(r.firstSent, d)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if l.checkLocked(); err == nil || !r.inDoubt {
			l.setLeaseLocked(end)
		}
		return err
	})
}

// minLease is the shortest lease that the cluster accepts.
const minLease = 100 * time.Millisecond

// Convert changes the mode without releasing the lock, and gives it a new fencing token. An upgrade waits until ctx
// ends.
//
// If ctx ends first, the client withdraws the request, but the cluster may already have granted it. Rely only on the
// weaker of the two modes until a later Convert has succeeded.
func (l *Lock) Convert(ctx context.Context, mode Mode) error {
	if ctx.Err() != nil {
		return interrupted(ctx, nil)
	}
	s := l.session
	limit, cancel := withGrace(ctx)
	defer cancel()
	err := l.change(limit, func() error {
		l.claim.beginConversion()
		defer l.claim.granted()
		s.mu.Lock()
		l.converting = true
		s.mu.Unlock()

		var response granted
		body := callBody{LockID: l.grant(0).ID, Mode: mode, sequence: s.begin()}
		r := post(lockPath(l.Name())+"/convert", &body)
		r.wait, r.class = &body.Wait, classWait
		err := s.do(ctx, l.ctx, r, &response)
		if err != nil && r.inDoubt {
			s.withdraw(r.Path, body, &response)
		}
		s.finish(body.sequence)

		s.mu.Lock()
		defer s.mu.Unlock()
		if l.converting = false; response.ID != "" {
			l.grants[0].ID, l.grants[0].Token, l.convertedTo = response.ID, response.Token, mode
		}
		return err
	})
	switch code := codeOf(err); {
	case code == ErrWaitTimeout:
		return timedOut(ctx, l.ctx, err.(*Error))
	case code == ErrOutcomeUnknown && ctx.Err() == context.Canceled:
		return waitEnded(ctx, l.claim.keys)
	case code == ErrOutcomeUnknown && ctx.Err() != nil:
		return newError(ErrOutcomeUnknown, withReason(ctx, nil), "the mode may have changed")
	}
	return err
}

// A Member is one lock of a set. Only the name is required.
type Member struct {
	Name    string `json:"lockName"`
	Mode    Mode   `json:"mode,omitempty"`
	Permits int    `json:"permits,omitempty"`
}

// A LockSet is several locks that are held together. It is lost as soon as one of them is.
type LockSet struct{ guard }

// LockAll acquires up to 64 locks, all or none, and waits as [Client.Lock] does. Two such calls cannot deadlock each
// other.
func (c *Client) LockAll(ctx context.Context, members []Member, options ...Option) (*LockSet, error) {
	return c.lockAll(ctx, members, true, options)
}

// TryLockAll is like [Client.LockAll], but only tries, as [Client.TryLock] does.
func (c *Client) TryLockAll(ctx context.Context, members []Member, options ...Option) (*LockSet, error) {
	return c.lockAll(ctx, members, false, options)
}

func (c *Client) lockAll(ctx context.Context, members []Member, waits bool, options []Option) (*LockSet, error) {
	if len(members) == 0 {
		return nil, newError(ErrInvalid, nil, "a set needs at least one lock")
	}
	if err := c.admit(ctx, members[0].Name, waits); err != nil {
		return nil, err
	}
	a := &acquisition{path: "/locks:acquire", releasePath: "/locks:release", waits: waits}
	for _, member := range members {
		a.keys, a.body.Locks = append(a.keys, key{KindLock, member.Name}), append(a.body.Locks, member)
	}
	set := new(LockSet)
	if err := c.acquire(ctx, &set.guard, a, options); err != nil {
		return nil, err
	}
	return set, nil
}

// Tokens returns the fencing tokens, in the order of the members.
func (s *LockSet) Tokens() []uint64 {
	tokens := make([]uint64, len(s.grants))
	for i, held := range s.grants {
		tokens[i] = held.Token
	}
	return tokens
}

// Unlock releases all the locks, as [Lock.Unlock] releases one.
func (s *LockSet) Unlock() error { return s.releaseInTime() }

// A Holder is a client that holds a lock.
type Holder struct {
	ClientID   string            `json:"holder"`
	SessionID  string            `json:"sessionId"`
	Token      uint64            `json:"fencingToken"`
	Mode       Mode              `json:"mode"`
	AcquiredAt time.Time         `json:"acquiredAt"`
	Metadata   map[string]string `json:"metadata"`
}

// Holders returns the holders of a lock in the order of their tokens, or none if it is free. Of very many holders it
// returns the first ones.
func (c *Client) Holders(ctx context.Context, name string) ([]Holder, error) {
	lock, err := c.getLock(ctx, name)
	return lock.Holders, err
}

// getLock reads a lock without the forecast of its release, which is costly. A free lock has no holders.
func (c *Client) getLock(ctx context.Context, name string) (lockDocument, error) {
	var lock lockDocument
	if err := c.get(ctx, lockPath(name)+"?forecast=false", &lock); err != nil && codeOf(err) != "lock-free" {
		return lockDocument{}, err
	}
	return lock, nil
}
