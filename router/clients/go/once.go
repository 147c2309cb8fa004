package wardlock

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// reportTimeout limits the report of a run's end. Without the report, the run counts as lost.
const reportTimeout = 5 * time.Second

// Once runs a scheduled job on one of the hosts that call it, and reports whether it ran here. It skips the job while
// another run holds the lock, and until atLeast has passed since the last run began, even if that run has failed or
// its process has exited. Choose atLeast a little shorter than the job's period.
//
// The work runs as in [Client.Do], and the cluster records whether it has returned an error. Access rules must also
// allow the lock name + ":once".
func (c *Client) Once(ctx context.Context, name string, atLeast time.Duration, work func(context.Context, *Lock) error) (ran bool, err error) {
	return c.OnceWithin(ctx, name, atLeast, 0, work)
}

// OnceWithin is like [Client.Once], but the lock is lost after atMost, so that a run that hangs does not stop all later
// ones. Zero means no limit.
func (c *Client) OnceWithin(ctx context.Context, name string, atLeast, atMost time.Duration,
	work func(context.Context, *Lock) error) (ran bool, err error) {
	if atLeast < minLease || atLeast > maxWait {
		return false, newError(ErrInvalid, nil, "atLeast must be between %v and %v, and is %v", minLease, maxWait, atLeast)
	}
	var options []Option
	if atMost != 0 {
		options = append(options, WithLease(atMost))
	}
	began := time.Now()
	lock, err := c.TryLock(ctx, name, options...)
	if err == nil {
		if err = c.startRun(ctx, lock, atLeast); err != nil {
			lock.Unlock()
		}
	}
	if code := codeOf(err); code == ErrHeld || code == "skipped" {
		c.observer.emitFor(ctx, ClientEvent{Type: EventSkipped, Name: name, Reason: err.Error()})
		return false, nil
	} else if err != nil {
		return false, err
	}

	outcome := "failed" // also after a panic
	defer func() {
		c.observer.emitFor(ctx, ClientEvent{Type: EventRan, Name: name, Outcome: outcome, Duration: time.Since(began)})
		c.finishRun(ctx, lock, outcome)
	}()
	wasLost, err := lock.run(ctx, func(ctx context.Context) error {
		ran = true
		return work(ctx, lock)
	})
	switch {
	case wasLost && atMost != 0 && time.Since(began) >= atMost/100*98: // a guard gives up 1 % of its lease
		outcome = "timed-out"
	case wasLost:
		outcome = "lost"
	case err == nil:
		outcome = "succeeded"
	}
	return ran, err
}

// ResetJob deletes the record of a job, so that it is due at once. That needs the right to break name + ":once".
func (c *Client) ResetJob(ctx context.Context, name string) error {
	if err := c.Call(ctx, http.MethodDelete, jobPath(name), nil, nil); codeOf(err) != "no-such-job" {
		return err
	}
	return nil
}

func jobPath(name string) string { return "/jobs/" + url.PathEscape(name) }

func (c *Client) startRun(ctx context.Context, lock *Lock, atLeast time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, releaseWait)
	defer cancel()
	body := map[string]any{"lockId": lock.grant(0).ID, "atLeast": seconds(atLeast)}
	err := c.Call(ctx, http.MethodPost, jobPath(lock.Name())+"/start", body, nil)
	if codeOf(err) == "unknown-path" {
		return c.startByLockDelay(ctx, lock.Name(), atLeast)
	}
	return err
}

func (c *Client) finishRun(ctx context.Context, lock *Lock, outcome string) {
	limit, cancel := context.WithTimeout(context.Background(), reportTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { sleep(limit, releaseGrace); cancel() })()
	body := map[string]any{"lockId": lock.grant(0).ID, "outcome": outcome}
	c.Call(limit, http.MethodPost, jobPath(lock.Name())+"/finish", body, nil)
}

// startByLockDelay is for gateways up to 0.4.0. It takes a lock that expires at once and leaves a lock delay. Its
// session is left to expire, because closing it could count as a release.
func (c *Client) startByLockDelay(ctx context.Context, name string, atLeast time.Duration) error {
	var opened struct{ SessionID string }
	body := map[string]any{"clientId": c.settings.ClientID, "ttl": seconds(c.settings.TTL)}
	if err := c.Call(ctx, http.MethodPost, "/sessions", body, &opened); err != nil {
		return err
	}
	body = map[string]any{"sessionId": opened.SessionID, "timeout": seconds(minLease), "lockDelay": seconds(atLeast)}
	// The retry of a granted request finds it expired.
	if err := c.Call(ctx, http.MethodPost, lockPath(name+":once")+"/acquire", body, nil); codeOf(err) != "expired" {
		return err
	}
	return nil
}
