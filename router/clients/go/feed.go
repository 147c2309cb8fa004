package wardlock

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/coder/websocket"
)

// A feed is a call with several answers. When the call ends, the feed makes it again from the last token that was kept
// (rule 8). It is not safe for concurrent use, but its owner may end at any time.
type feed struct {
	link     *link
	owner    context.Context // gives up the call when it ends
	path     string          // with a query
	patience time.Duration   // for the first answer
	persists bool            // an outage is no reason to give up
	// dependsOnRights says that a token stands for what the credential could see, and is of no use with another one.
	dependsOnRights bool

	since    string
	call     *stream
	sent     time.Time
	failedAt time.Time // the first failure since a token was kept
}

// A place tells where an answer stands among those of its call.
type place struct{ isFirst, isLast bool }

// next waits for the next answer, and decodes it into result. The feed remains usable after an error.
func (f *feed) next(ctx context.Context, result any) (place, error) {
	if f.call == nil {
		return f.open(ctx, result)
	}
	a, err := f.call.next(ctx, f.owner)
	switch {
	case err == errInterrupted && f.owner.Err() != nil:
		return place{}, context.Cause(f.owner)
	case err == errInterrupted:
		return place{}, interrupted(ctx, nil)
	case err == nil && a.isSuccess():
		if err := a.decode(result); err != nil {
			f.rewind()
			return place{}, newError("internal", err, "cannot decode the response to GET %s", f.path)
		}
		return place{isLast: !a.More}, nil
	case err == errEnded, err == errPlannedClose:
		f.rewind()
	default:
		if err := f.recover(ctx, a, err); err != nil {
			return place{}, err
		}
	}
	return f.open(ctx, result)
}

func (f *feed) open(ctx context.Context, result any) (place, error) {
	r := &request{Method: http.MethodGet, Path: f.path, class: classWait, persists: f.persists, patience: f.patience}
	r.takesStream, r.Attached = true, new(0)
	if f.since != "" {
		r.Path += "&since=" + url.QueryEscape(f.since)
		r.dependsOnRights = f.dependsOnRights
	}
	err := f.link.do(ctx, f.owner, r, result)
	if f.call, f.sent = r.rest, r.lastSent; err != nil {
		if f.rewind(); r.dependsOnRights && mayChangeRights(err) {
			f.since = ""
			return f.open(ctx, result)
		}
		return place{}, err
	}
	if f.call != nil {
		stop := context.AfterFunc(f.owner, f.call.close)
		context.AfterFunc(f.call.ctx, func() { stop() })
	}
	return place{isFirst: true, isLast: f.call == nil}, nil
}

// recover handles a call that has failed, with an answer or by a broken socket. It returns nil after a pause if the
// call is worth making again.
func (f *feed) recover(ctx context.Context, a answer, broken error) error {
	failure := newError(ErrUnavailable, broken, "the connection is broken")
	if broken == nil {
		failure = parseProblem(a.Status, a.Body)
	}
	if f.dependsOnRights && mayChangeRights(failure) {
		f.since = ""
	}
	socket := f.call.socket
	f.rewind()
	switch a.Status {
	case 0, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
	case http.StatusUnauthorized:
		socket.drop(failure)
	default:
		return failure
	}
	if f.failedAt.IsZero() {
		f.failedAt = time.Now()
	} else if !f.persists && time.Since(f.failedAt) > giveUpAfter {
		return newError(ErrUnavailable, failure, "no service for %v", giveUpAfter)
	}
	f.link.observer.emit(ClientEvent{Type: EventRetry, Code: failure.Code})
	pauseFor(ctx, f.owner, a.pause())
	return nil
}

// mayChangeRights reports whether other names may be visible after an error.
func mayChangeRights(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if e, ok := err.(*Error); ok && (e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden) {
			return true
		}
		if websocket.CloseStatus(err) == websocket.StatusPolicyViolation {
			return true
		}
	}
	return false
}

// keep notes that the caller has all that came before a token.
func (f *feed) keep(token string) {
	if f.since, f.failedAt = token, (time.Time{}); f.call != nil {
		f.call.bound()
	}
}

// rewind gives up the call, so that next continues from the token that was kept.
func (f *feed) rewind() {
	if f.call != nil {
		f.call.close()
		f.call = nil
	}
}

// restart makes next continue from another token, or from none.
func (f *feed) restart(token string) {
	f.rewind()
	f.since = token
}

// isReady reports whether next returns a successful answer without waiting.
func (f *feed) isReady() bool { return f.call != nil && f.call.isReady() }

// completeAt returns the time up to which the latest answer confirms all changes, or zero if it confirms nothing.
func (f *feed) completeAt(completeAfterMs *int64) time.Time {
	if completeAfterMs == nil {
		return time.Time{}
	}
	return f.sent.Add(min(time.Duration(*completeAfterMs)*time.Millisecond, -left(f.sent)))
}
