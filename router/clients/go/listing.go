package wardlock

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net/http"
	"net/url"
	"time"
)

const (
	// checkInterval is the longest time between two reads of an instance by its registration. A watch would be quicker,
	// but would send each change of a service to all of its instances.
	checkInterval = 4 * time.Second
	// tokenLife is the time for which a client's registrations of one service share a watch token.
	tokenLife = 2 * time.Second
)

var errTaken = newError("foreign-instance", nil, "another client has registered the id")

func (r *Registration) checkPause() time.Duration {
	longest := min(checkInterval, r.client.settings.TTL)
	return longest/2 + rand.N(longest/2)
}

// verify returns false if the cluster no longer lists the instance.
func (r *Registration) verify(term *guard) bool {
	if !r.id.turn.acquire(r.ctx, term.ctx, nil) {
		return false
	}
	defer r.id.turn.release()
	isListed, err := r.look(term)
	return isListed || err != nil && err != error(errTaken)
}

// look reads the instance, and reports whether the cluster lists it as far as the client can tell. It fails while another
// client has the id, so that the two do not take it from each other in turns. If an operator has removed the instance,
// it ends the registration.
func (r *Registration) look(term *guard) (isListed bool, err error) {
	_, wasListed := r.currentTerm()
	// The token comes first, so that no removal can fall between the two.
	token, err := r.client.serviceToken(r.ctx, term.ctx, r.instance.Service)
	if err != nil {
		return false, err
	}
	var listed struct{ SessionID string }
	err = term.session.do(r.ctx, term.ctx, &request{Method: http.MethodGet, Path: r.id.path}, &listed)
	switch code := codeOf(err); {
	case code == ErrAccessDenied: // a client may have the right to register without the right to read
		return wasListed, nil
	case err == nil && !r.id.hasSession(listed.SessionID):
		r.setListed(term, false)
		return false, errTaken
	case err == nil:
		r.since = cmp.Or(token, r.since)
		return true, nil
	case code != "no-such-instance":
		return false, err
	}
	if wasListed && r.since != "" {
		if isRemoved, err := r.wasRemoved(term); err != nil {
			return false, err
		} else if isRemoved {
			r.lose("an operator has removed it", nil)
			return false, r.Err()
		}
	}
	r.since = cmp.Or(token, r.since)
	r.setListed(term, false)
	return false, nil
}

// wasRemoved reports whether a deregistration has removed this very instance, and not one that had replaced it.
func (r *Registration) wasRemoved(term *guard) (bool, error) {
	for since := r.since; ; {
		page, err := r.client.serviceEvents(r.ctx, term.ctx, r.instance.Service, since)
		if code := codeOf(err); code == ErrCompacted || code == ErrRestored || code == ErrAccessDenied {
			return false, nil
		} else if err != nil || len(page.Events) == 0 {
			return false, err
		}
		for _, event := range page.Events {
			if event.InstanceID == r.instance.ID && event.Revision > r.revision && event.Type != "health" {
				return event.Type == "deregistered" && event.Reason == "deregistered", nil
			}
		}
		since = page.Next
	}
}

// serviceEvents reads the events of a service after a token. Without a token it returns only the present one.
func (c *Client) serviceEvents(ctx, owner context.Context, service, since string) (page eventPage, err error) {
	query := url.Values{"service": {service}, "wait": {"0"}, "limit": {"1000"}}
	if since != "" {
		query.Set("since", since)
	}
	err = c.link.do(ctx, owner, &request{Method: http.MethodGet, Path: "/watch?" + query.Encode()}, &page)
	return page, err
}

// serviceToken returns a recent watch token of a service, or "" if the cluster gives none. That only keeps the client from
// recognizing an operator's removal, so it is no reason to fail.
func (c *Client) serviceToken(ctx, owner context.Context, service string) (string, error) {
	all := &c.instances
	all.mu.Lock()
	token := all.tokens[service]
	if token == nil {
		token = start(func() (string, error) {
			page, err := c.serviceEvents(context.Background(), c.ctx, service, "")
			time.AfterFunc(tokenLife, func() {
				all.mu.Lock()
				defer all.mu.Unlock()
				delete(all.tokens, service)
			})
			return page.Next, err
		})
		all.tokens[service] = token
	}
	all.mu.Unlock()
	select {
	case <-token.done:
		return token.value, nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	case <-owner.Done():
		return "", context.Cause(owner)
	}
}
