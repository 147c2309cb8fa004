package wardlock

import (
	"context"
	"net/http"
	"time"
)

// Once runs a scheduled job on one of the hosts that call it, and reports whether it ran here. It skips the job while
// another run holds the lock, and until atLeast has passed since the last run began, even if that run has failed or
// its process has exited. Choose atLeast longer than the hosts' clocks differ, and shorter than the job's period.
//
// The work runs as in [Client.Do]. Once also uses the lock name + ":once".
func (c *Client) Once(ctx context.Context, name string, atLeast time.Duration, work func(context.Context, *Lock) error) (ran bool, err error) {
	if atLeast < minLease || atLeast > maxWait {
		return false, newError(ErrInvalid, nil, "atLeast must be between %v and %v, and is %v", minLease, maxWait, atLeast)
	}
	lock, err := c.TryLock(ctx, name)
	if err == nil {
		if err = c.recordRun(ctx, name, atLeast); err != nil {
			lock.Unlock()
		}
	}
	if codeOf(err) == ErrHeld {
		return false, nil
	} else if err != nil {
		return false, err
	}
	_, err = lock.run(ctx, func(ctx context.Context) error {
		ran = true
		return work(ctx, lock)
	})
	return ran, err
}

// recordRun takes a lock that expires at once and leaves a lock delay, which needs neither a process nor a long
// session. Its session is left to expire, because closing it could count as a release.
func (c *Client) recordRun(ctx context.Context, name string, atLeast time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, releaseWait)
	defer cancel()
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
