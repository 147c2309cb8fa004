package wardlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"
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
	// Attached is the size of values. A call that has this field gets the values of its answers attached.
	Attached *int `json:"attached,omitempty"`

	values attachment

	class    class
	changes  bool          // it matters whether an attempt without an answer was applied
	persists bool          // an outage is no reason to give up
	patience time.Duration // if positive, the socket counts as broken after this time without an answer

	takesStream     bool    // the caller reads further answers from rest
	dependsOnRights bool    // the call must not be sent again with another credential
	rest            *stream // the answers after the first one, if there are any

	inDoubt             bool // an attempt may have been applied
	pending             bool // the last attempt was queued or in flight when the caller gave up
	firstSent, lastSent time.Time
	queued              time.Duration // the time spent behind the client's own calls, which is no outage
}

// do sends a request until it is answered (rules 4 and 5), and decodes the answer into result. The call also ends with
// owner, the context of the client, session or guard that it belongs to, and then returns that context's cause.
func (l *link) do(ctx, owner context.Context, r *request, result any) error {
	object, err := marshal(r)
	if err != nil {
		return newError(ErrInvalid, err, "cannot encode the request")
	}
	it := item{object: object, attached: r.values.attached}
	if it.size() > maxCallBytes {
		return newError("too-large", nil, "the request has %d bytes, and the limit is %d", it.size(), maxCallBytes)
	}
	// The gateway would refuse the whole message, at each retry again.
	if !utf8.Valid(object) {
		return newError(ErrInvalid, nil, "the request is not UTF-8")
	}
	line := &l.lines[0]
	if r.class == classWait {
		if line = l.reserveWait(ctx, owner); line == nil {
			r.pending = true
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
		s, a, err := l.attempt(ctx, owner, line, r, it)
		if s != nil && !wasSent {
			// The first attempt may have waited in a queue, and that was no outage.
			wasSent, giveUp, r.queued = true, time.Now().Add(giveUpAfter), 0
		}
		pause, isTransient := a.pause(), true
		switch {
		case err == errInterrupted:
			continue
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
			return nil
		default:
			problem := parseProblem(a.Status, a.Body)
			err = problem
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
				if !r.inDoubt && !r.persists && !l.retries.take(time.Now()) {
					return newError(ErrUnavailable, problem, "too many retries")
				}
			case a.Status == http.StatusServiceUnavailable:
				// The gateway may be full, or cut off from the cluster. The age keeps the client from hopping.
				if l.hasChoice.Load() && time.Since(s.opened) > giveUpAfter {
					s.drop(problem)
				}
			case a.Status >= http.StatusInternalServerError:
				if r.inDoubt = r.inDoubt || r.changes; r.class != classCleanup {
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

var (
	errInterrupted = errors.New("interrupted")
	errKeyExpires  = errors.New("the key expires")
)

// attempt sends a request once. It returns no socket if there was none to send it on.
func (l *link) attempt(ctx, owner context.Context, line *line, r *request, it item) (*socket, answer, error) {
	connecting := l.socket(line)
	if !connecting.isDone() {
		if ctx.Value(connectingKey{}) == line {
			return nil, answer{}, newError(ErrInvalid, nil, "Dialer.Token cannot use the connection that waits for it")
		}
		select {
		case <-connecting.done:
		case <-ctx.Done():
			return nil, answer{}, errInterrupted
		case <-owner.Done():
			return nil, answer{}, errInterrupted
		}
	}
	s, err := connecting.value, connecting.err
	if err != nil {
		return nil, answer{}, err
	}
	room := s.room[r.class]
	if !room.tryAcquire() {
		began := time.Now()
		hasRoom := room.acquire(ctx, owner, s.ctx.Done())
		if r.queued += time.Since(began); !hasRoom {
			r.pending = s.ctx.Err() == nil
			return s, answer{}, cmp.Or(context.Cause(s.ctx), errInterrupted)
		}
	}
	var parked *time.Timer
	if r.class == classWait {
		parked = time.AfterFunc(waitActiveTime, room.release)
	}
	defer func() {
		if parked == nil || parked.Stop() {
			room.release()
		}
	}()
	if r.mayOutliveKey() {
		return s, answer{}, errKeyExpires
	}
	if r.lastSent = time.Now(); r.firstSent.IsZero() {
		r.firstSent = r.lastSent
	}
	if r.patience > 0 {
		arrived := s.expectWithin(r.patience)
		defer func() {
			if arrived(); time.Since(r.lastSent) >= r.patience {
				r.patience *= 2 // the cluster may be this slow on every connection
			}
		}()
	}
	id, answered := s.send(it, r.class)
	select {
	case a := <-answered:
		return s, a, nil
	case <-s.ctx.Done():
		if len(answered) > 0 { // a gateway sends its last answers just before it closes the socket
			return s, <-answered, nil
		}
		r.inDoubt = r.inDoubt || r.changes
		return s, answer{}, context.Cause(s.ctx)
	case <-ctx.Done():
	case <-owner.Done():
	}
	// A change runs to its end, because a transaction that stops halfway holds up other clients.
	s.forget(id, r.Method == http.MethodGet)
	r.inDoubt, r.pending = r.inDoubt || r.changes, true
	return s, answer{}, errInterrupted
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
