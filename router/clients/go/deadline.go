package wardlock

import (
	"context"
	"time"
)

const (
	// maxWait is the longest wait that the cluster takes in one request.
	maxWait = 30 * 24 * time.Hour
	// maxVerdictLead limits the time by which a wait in the cluster ends before the caller's deadline.
	maxVerdictLead = 500 * time.Millisecond
	// grace is the time for which a caller that has given up still waits for the end of its wait, or for its release.
	grace = 40 * time.Millisecond
	// minTimeout and defaultTimeout are those of a call in the gateway.
	minTimeout     = 100 * time.Millisecond
	defaultTimeout = 5 * time.Second
)

// waitOf returns the time for which a request with this context waits in the cluster's queue. The wait ends a little
// before the deadline, because only the cluster's answer tells a busy lock from an outage.
func waitOf(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return maxWait
	}
	remaining := time.Until(deadline)
	return max(time.Millisecond, min(remaining-min(remaining/8, maxVerdictLead), maxWait))
}

// timeoutOf returns the field "timeout" of a change, in seconds, or 0 for the default. With it, the cluster refuses what
// it cannot commit in time, so that the outcome is known.
func timeoutOf(ctx context.Context, wait time.Duration) float64 {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0
	}
	remaining := time.Until(deadline)
	if remaining > defaultTimeout*9/10 { // this spares a try, whose limit is the default, the field
		return 0
	}
	return seconds(max(minTimeout, (remaining-wait)*9/10))
}

// isEnding reports whether the context's deadline is too close for another request.
func isEnding(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) < minTimeout
}

// withGrace returns a context that ends a little after ctx does, or after this call if ctx has ended before.
func withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Done() == nil {
		return ctx, func() {}
	}
	limit, cancel := context.WithCancel(context.Background())
	stop := cancelAfter(ctx, grace, limit, cancel)
	return limit, func() {
		stop()
		cancel()
	}
}

// cancelAfter cancels limit this long after ctx has ended, unless stop is called before that end.
func cancelAfter(ctx context.Context, delay time.Duration, limit context.Context, cancel func()) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		sleep(limit, delay)
		cancel()
	})
}

// timedOut returns the cluster's [ErrWaitTimeout] when the deadline has passed, as its callers expect.
func timedOut(ctx, owner context.Context, verdict *Error) error {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= maxVerdictLead {
		select {
		case <-ctx.Done():
		case <-owner.Done():
		}
	}
	if verdict.cause == nil {
		verdict.cause = context.DeadlineExceeded
	}
	return verdict
}

// waitEnded returns the error of a wait for a busy lock whose context has ended.
func waitEnded(ctx context.Context, keys []key) error {
	if ctx.Err() == context.Canceled {
		return newError(ErrCancelled, withReason(ctx, nil), "stopped waiting for %s", describe(keys))
	}
	return newError(ErrWaitTimeout, withReason(ctx, nil), "timed out waiting for %s", describe(keys))
}
