package wardlock

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"
)

// giveUpAfter is the time for which a call goes on without service, unless it may have been applied.
const giveUpAfter = 5 * time.Second

// resendLimit is the time after its first attempt for which a change with a key is sent again. It is half of the time
// for which the cluster knows the key, so that a retry may be slow to arrive.
const resendLimit = 5 * time.Minute

// A request is a call with the state of its retries.
type request struct {
	Method string `json:"method"`
	Path   string `json:"path"`
	Body   any    `json:"body,omitempty"`
	Key    string `json:"key,omitempty"`
	// Timeout is in seconds.
	Timeout float64 `json:"timeout,omitempty"`
	// Attached is the size of values. A call that has this field gets the values of its answers attached.
	Attached *int `json:"attached,omitempty"`

	values attachment

	class     class
	changes   bool          // it matters whether an attempt without an answer was applied
	persists  bool          // an outage is no reason to give up
	patience  time.Duration // if positive, the socket counts as broken after this time without an answer
	isAcquire bool          // the gateway counts it as failed if it is given up outside its lock's queue
	wait      *float64      // the field of the body that gets the wait of each attempt, if the call waits for a lock

	takesStream     bool    // the caller reads further answers from rest
	dependsOnRights bool    // the call must not be sent again with another credential
	rest            *stream // the answers after the first one, if there are any

	inDoubt             bool // an attempt may have been applied
	isCounted           bool // a gateway knows that the call has failed, if it has
	began               time.Time
	firstSent, lastSent time.Time
	queued              time.Duration // the time spent behind the client's own calls, which is no outage
}

// do sends a request until it is answered (rules 4 and 5), and decodes the answer into result. The call also ends with
// owner, the context of the client, session or guard that it belongs to, and then returns that context's cause.
func (l *link) do(ctx, owner context.Context, r *request, result any) error {
	r.began = time.Now()
	line := &l.lines[0]
	if r.class == classWait {
		if line = l.reserveWait(ctx, owner); line == nil {
			return cmp.Or(context.Cause(owner), error(interrupted(ctx, nil)))
		}
		defer func() {
			if r.rest == nil {
				line.waits.release()
			} else {
				context.AfterFunc(r.rest.ctx, line.waits.release)
			}
		}()
	}
	giveUp := time.Now().Add(giveUpAfter)
	var failure error // the reason for the latest retry
	var wasSent, reauthenticated bool
	for ctx.Err() == nil && owner.Err() == nil {
		s, a, err := l.attempt(ctx, owner, line, r)
		if s != nil && !wasSent {
			// The first attempt may have waited in a queue, and that was no outage.
			wasSent, giveUp = true, time.Now().Add(giveUpAfter-r.queued)
		}
		pause, isTransient := a.pause(), true
		unsendable, isUnsendable := err.(unsendableError)
		switch {
		case err == errInterrupted:
			continue
		case err == errNoRoom:
			return noRoomError()
		case isUnsendable:
			return unsendable.reason
		case err == errKeyExpires:
			return newError(ErrOutcomeUnknown, failure, "the change may have been applied, and it is too late to ask")
		case err == errPlannedClose && !r.mayHaveBrokenLock():
			if failure == nil { // the time that the call has waited was no outage
				giveUp, r.queued = time.Now().Add(giveUpAfter), 0
			}
			continue
		case s == nil:
			if isTransient = codeOf(err) == ErrUnavailable; !isTransient {
				pause *= 10 // a new token or certificate takes a while to arrive
			}
		case err != nil:
			err = newError(ErrUnavailable, err, "the connection is broken")
		case a.rest != nil && !r.takesStream:
			a.rest.close()
			return newError(ErrInvalid, nil, "%s %s has several answers: use Watch, Snapshot or a cache", r.Method, r.Path)
		case a.isSuccess():
			if r.rest = a.rest; result != nil {
				if err := a.decode(result); err != nil {
					r.inDoubt = r.changes
					return newError(ErrInvalid, err, "cannot decode the response to %s %s", r.Method, r.Path)
				}
			}
			r.noteLatency(ctx, s, result)
			return nil
		default:
			problem := parseProblem(a.Status, a.Body)
			err, r.isCounted = problem, r.isCounted || a.Status >= http.StatusInternalServerError
			switch {
			case a.Status == http.StatusUnauthorized:
				s.drop(problem)
				isTransient, reauthenticated = !reauthenticated, true
			case problem.Code == errTooOld && r.Key != "" && r.changes:
				r.inDoubt = true
				return newError(ErrOutcomeUnknown, problem, "the change may have been applied")
			case problem.Code == "disk-full", problem.Code == "over-quota":
				isTransient = false
			case a.Status == http.StatusGatewayTimeout:
				r.inDoubt = r.inDoubt || r.changes
			case problem.Code == "overloaded":
				now, deadline := time.Now(), r.deadline(ctx)
				// A retry in the second half of the time could turn this clear refusal into an unknown outcome.
				isLate := !deadline.IsZero() && now.Add(pause).Sub(r.firstSent) > deadline.Sub(r.firstSent)/2
				if !r.inDoubt && !r.persists && (isLate || !l.retries.take(now)) {
					return newError(ErrUnavailable, problem, "the cluster is overloaded")
				}
			case a.Status == http.StatusServiceUnavailable:
				// The gateway may be full, or cut off from the cluster. The age keeps the client from hopping.
				if l.hasChoice.Load() && time.Since(s.opened) > giveUpAfter {
					l.move(line, s, problem)
				}
			case a.Status >= http.StatusInternalServerError:
				if r.inDoubt = r.inDoubt || r.changes; r.class != classCleanup && r.class != classCancel {
					return problem
				}
			default:
				return problem
			}
		}
		if r.mayHaveBrokenLock() {
			return newError(ErrOutcomeUnknown, nil, "the lock may have been broken, after %v", err)
		}
		// Only the answer to a retry can tell what became of an attempt that is in doubt.
		if !r.inDoubt && !isTransient || r.dependsOnRights && mayChangeRights(err) {
			return err
		}
		if !r.inDoubt && !r.persists && time.Now().After(giveUp.Add(r.queued)) {
			if codeOf(err) != ErrUnavailable {
				err = newError(ErrUnavailable, err, "no service for %v", giveUpAfter)
			}
			return err
		}
		failure = err
		l.observer.emit(ClientEvent{Type: EventRetry, Code: codeOf(err)})
		pauseFor(ctx, owner, pause)
	}
	if owner.Err() != nil {
		return context.Cause(owner)
	}
	if r.inDoubt {
		return newError(ErrOutcomeUnknown, withReason(ctx, failure), "the change may have been applied")
	}
	return interrupted(ctx, failure)
}

// mayHaveBrokenLock reports whether the request is a break in doubt. The cluster does not recognize its retry, which
// could hit the next holder.
func (r *request) mayHaveBrokenLock() bool {
	return r.inDoubt && r.Method == http.MethodPost && strings.HasSuffix(r.Path, "/break")
}

// mayOutliveKey reports whether the request is a change in doubt whose retry the cluster may no longer recognize. A wait
// is recognized by its place in the queue or its grant, and the removal of an instance may safely run twice.
func (r *request) mayOutliveKey() bool {
	return r.inDoubt && r.Key != "" && r.class != classWait && !r.persists && left(r.firstSent.Add(resendLimit)) <= 0
}

// interrupted returns the error of a call that has changed nothing, and whose context has ended.
func interrupted(ctx context.Context, failure error) *Error {
	if ctx.Err() == context.Canceled {
		return newError(ErrCancelled, withReason(ctx, nil), "the call was cancelled")
	}
	return newError(ErrUnavailable, withReason(ctx, failure), "no response in time")
}

// withReason returns the error of a context that has ended, with its cause and the last failure of the call.
func withReason(ctx context.Context, failure error) error {
	err := ctx.Err()
	if cause := context.Cause(ctx); cause != err {
		err = fmt.Errorf("%w: %w", err, cause)
	}
	if failure != nil {
		// It is not wrapped, so that a change in doubt never matches ErrUnavailable.
		err = fmt.Errorf("%w, after %v", err, failure)
	}
	return err
}

// longBackoff returns the pause after so many failures. It stays short enough for work to resume soon after an outage.
func longBackoff(failures int) time.Duration { return backoff() * time.Duration(min(failures+1, 10)) }

func backoff() time.Duration { return 10*time.Millisecond + rand.N(90*time.Millisecond) }

// pauseFor waits until the time has passed, or one of the contexts has ended.
func pauseFor(ctx, owner context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	case <-owner.Done():
	}
}

// sleep reports whether the time has passed before the context ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
