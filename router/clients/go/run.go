package wardlock

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// warningInterval is the minimum time between two warnings that the client cannot campaign or register.
const warningInterval = time.Minute

// Do acquires a lock as [Client.Lock] does, runs work, and releases the lock when work returns or panics. The context
// of work ends with ctx, or when the lock is lost. [WithLease] limits the run time, even if work hangs.
//
// Do returns the error of work. If the lock was lost, the error also matches [ErrLost], whatever work has returned.
// Once ctx has ended, the release goes on in the background.
//
// Locks are not reentrant. If work asks for its own lock with the context that it was given, that call fails with
// [ErrAlreadyHeld].
func (c *Client) Do(ctx context.Context, name string, work func(context.Context, *Lock) error, options ...Option) error {
	lock, err := c.Lock(ctx, name, options...)
	if err != nil {
		return err
	}
	_, err = lock.run(ctx, func(ctx context.Context) error { return work(ctx, lock) })
	return err
}

// Lead campaigns as [Client.Campaign] does, and runs work while it leads. If the leadership is lost, Lead cancels the
// context of work, waits for work to return, and campaigns again, through any outage.
//
// When work returns while it leads, Lead resigns and returns as [Client.Do] does. It also returns when ctx ends, when
// the client is closed, and when a campaign is refused, as with [ErrAccessDenied].
func (c *Client) Lead(ctx context.Context, election, candidate string, work func(context.Context, *Leadership) error,
	options ...Option) error {
	var settings acquisition
	settings.apply(options)
	var warnedAt time.Time
	for failures, hasLed := 0, false; ; failures++ {
		leadership, err := c.Campaign(ctx, election, candidate, options...)
		switch codeOf(err) {
		case "":
			var wasLost bool
			wasLost, err = leadership.run(ctx, func(ctx context.Context) error { return work(ctx, leadership) })
			if !wasLost {
				return err
			}
			failures, hasLed = 0, true
		// A proxy without a gateway behind it may answer 404, which is ErrNoSocket.
		case ErrLost, ErrUnavailable, ErrOutcomeUnknown, ErrNoSocket, "disk-full", "over-quota", "internal":
		// Before the first term, these are more likely a wrong setting than an outage.
		case ErrTLS, ErrUnauthenticated, "credential-expired":
			if !hasLed {
				return err
			}
		default:
			return err
		}
		if settings.session != nil && settings.session.Context().Err() != nil {
			return err
		}
		if leadership == nil && ctx.Err() == nil && time.Since(warnedAt) >= warningInterval {
			warnedAt = time.Now()
			c.observer.warn("cannot campaign, and keeps trying", "election", election, "error", err)
		}
		select {
		case <-time.After(longBackoff(failures)):
		case <-ctx.Done():
			return interrupted(ctx, err)
		case <-c.ctx.Done():
			return closedError()
		}
	}
}

// run calls work, and then releases the guard. It reports whether the guard was lost before the release.
func (g *guard) run(ctx context.Context, work func(context.Context) error) (wasLost bool, err error) {
	g.session.beginWork()
	defer g.session.endWork()
	defer func() {
		failure := g.releaseWithGrace(ctx)
		wasLost = codeOf(g.Err()) == ErrLost || errors.Is(failure, Code("expired")) || isSessionGone(errors.Unwrap(failure))
		switch {
		case failure == nil, codeOf(failure) == ErrOutcomeUnknown, errors.Is(err, failure):
		case err == nil:
			err = failure
		default:
			err = fmt.Errorf("%w: %w", failure, err)
		}
	}()

	// The guard's context is the parent, so that the work is cancelled in the same step as the guard (rule 9).
	working, stop := context.WithCancelCause(g.ctx)
	defer stop(errReleased)
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline {
		var cancel context.CancelFunc
		working, cancel = context.WithDeadline(working, deadline)
		defer cancel()
	}
	check := func() {
		g.check()
		if err := ctx.Err(); err != nil && (err == context.Canceled || !hasDeadline) {
			stop(context.Cause(ctx))
		}
	}
	defer context.AfterFunc(ctx, check)()
	if err := g.Err(); err != nil {
		return false, err
	}
	return false, work(&checkedContext{Context: working, check: check, guard: g, isWork: true})
}
