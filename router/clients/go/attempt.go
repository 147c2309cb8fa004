package wardlock

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"
	"unicode/utf8"
)

var (
	errInterrupted = errors.New("interrupted")
	errKeyExpires  = errors.New("the key expires")
)

// An unsendableError says that no retry can help, because the request itself is wrong.
type unsendableError struct{ reason *Error }

func (e unsendableError) Error() string { return e.reason.Error() }

// attempt sends a request once. It returns no socket if there was none to send it on.
func (l *link) attempt(ctx, owner context.Context, line *line, r *request) (*socket, answer, error) {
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
	if !room.tryEnter() {
		began := time.Now()
		err := room.enter(ctx, owner, s.ctx.Done(), r.deadline(ctx))
		if r.queued += time.Since(began); err != nil {
			return s, answer{}, cmp.Or(context.Cause(s.ctx), err)
		}
	}
	var parked *time.Timer
	if r.class == classWait {
		parked = time.AfterFunc(waitActiveTime, room.leave)
	}
	defer func() {
		if parked == nil || parked.Stop() {
			room.leave()
		}
	}()
	if r.mayOutliveKey() {
		return s, answer{}, errKeyExpires
	}
	it, unsendable := r.encode(ctx)
	if unsendable != nil {
		return s, answer{}, unsendableError{unsendable}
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
		if deadline, _ := ctx.Deadline(); r.wait != nil && ctx.Err() == context.DeadlineExceeded {
			select {
			case a := <-answered:
				return s, a, nil
			case <-time.After(time.Until(deadline.Add(grace))):
			}
		}
	case <-owner.Done():
	}
	if r.isTimed() && ctx.Err() == context.DeadlineExceeded {
		room.missed()
	}
	// Other changes run to their end, because a transaction that stops halfway holds up other clients.
	isLate := r.isAcquire && !r.isCounted && time.Since(r.began) >= slowCall
	s.forget(id, !isLate && (r.Method == http.MethodGet || r.isAcquire))
	if isLate {
		s.abandonLate(id)
	}
	r.inDoubt, r.isCounted = r.inDoubt || r.changes, true
	return s, answer{}, errInterrupted
}

// encode returns the next attempt, with the time that is left for it.
func (r *request) encode(ctx context.Context) (item, *Error) {
	var wait time.Duration
	if r.wait != nil {
		wait = waitOf(ctx)
		*r.wait = seconds(wait)
	}
	if r.changes && r.isTimed() {
		r.Timeout = timeoutOf(ctx, wait)
	}
	object, err := marshal(r)
	if err != nil {
		return item{}, newError(ErrInvalid, err, "cannot encode the request")
	}
	it := item{object: object, attached: r.values.attached}
	if it.size() > maxCallBytes {
		return item{}, newError("too-large", nil, "the request has %d bytes, and the limit is %d", it.size(), maxCallBytes)
	}
	// The gateway would refuse the whole message, at each retry again.
	if !utf8.Valid(object) {
		return item{}, newError(ErrInvalid, nil, "the request is not UTF-8")
	}
	return it, nil
}

// isTimed reports whether the call's latency, less its time in a lock's queue, says how busy the cluster is.
func (r *request) isTimed() bool { return r.class == classPlain || r.wait != nil }

// noteLatency tells the call's window how long its successful attempt has taken.
func (r *request) noteLatency(ctx context.Context, s *socket, result any) {
	if !r.isTimed() {
		return
	}
	latency, limit := time.Since(r.lastSent), time.Duration(0)
	if response, ok := result.(*granted); ok {
		latency = max(latency-time.Duration(response.WaitedMs)*time.Millisecond, 0)
	}
	if deadline, ok := ctx.Deadline(); ok {
		limit = deadline.Sub(r.lastSent) + r.queued
	}
	s.room[r.class].answered(latency, limit)
}

// deadline returns the context's deadline if the call may be refused for lack of time, and else zero.
func (r *request) deadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok && !r.inDoubt && !r.persists {
		return deadline
	}
	return time.Time{}
}
