package wardlock

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// pageSize is the number of events that a watch asks for. The gateway reads at least so many from each shard, so a
// shorter page has every event from before its request.
const pageSize = 256

// A Kind is one of the four namespaces.
type Kind string

// The kinds of names.
const (
	KindLock     Kind = "lock"
	KindElection Kind = "election"
	KindConfig   Kind = "config"
	KindService  Kind = "service"
)

// A Query selects the events of a watch: those of up to 64 names and prefixes.
type Query struct {
	// Kind is the kind of the names and prefixes. Without it, prefixes match every kind.
	Kind     Kind
	Names    []string
	Prefixes []string
	// Since is a result of [Watcher.Token]. By default the watch begins now.
	Since string
}

// An Event is a change. The fields below At are set where they apply.
type Event struct {
	// Type is "granted" or "ended" for a lock; also "enrolled" or "proclaimed" for an election; "put" or "deleted" for
	// a configuration path; and "registered", "deregistered" or "health" for a service.
	Type string    `json:"event"`
	Kind Kind      `json:"kind"`
	Name string    `json:"name"`
	At   time.Time `json:"at"`

	Token       uint64 `json:"fencingToken"`
	ClientID    string `json:"holder"`
	CandidateID string `json:"candidateId"`
	Mode        Mode   `json:"mode"`
	Priority    int    `json:"priority"`
	// Reason says why a grant or an instance has ended, such as "released" or "session-expired".
	Reason string `json:"reason"`

	// Value is the new value of a path. Its Data is nil if that is longer than 16 KiB or no longer stored.
	Value Value `json:"-"`
	// Instance has the fields of a service's instance that the event carries.
	Instance Instance `json:"-"`

	revision uint64 // orders the events of a service
}

// A Watcher delivers each event once, and those of one name in order. It holds no resources between calls, so it need
// not be closed. It is not safe for concurrent use.
type Watcher struct {
	client *Client
	query  url.Values
	token  string  // the position after the last page that was delivered in full
	events []Event // the undelivered part of the current page
	next   string  // the position after the current page
}

// Watch begins a watch. It sees every change that begins after the call has returned, so to miss nothing, first watch
// and then read the current state.
func (c *Client) Watch(ctx context.Context, q Query) (*Watcher, error) {
	if len(q.Names)+len(q.Prefixes) == 0 || len(q.Names) > 0 && q.Kind == "" {
		return nil, newError(ErrInvalid, nil, "a watch needs prefixes, or a kind and names")
	}
	w := c.watcher(q)
	if q.Since == "" {
		if err := w.skipToNow(ctx); err != nil {
			return nil, err
		}
	}
	return w, nil
}

func (c *Client) watcher(q Query) *Watcher {
	query := url.Values{"prefix": slices.Clone(q.Prefixes), "limit": {strconv.Itoa(pageSize)}}
	if len(q.Names) > 0 {
		query[string(q.Kind)] = slices.Clone(q.Names)
	}
	if len(q.Prefixes) > 0 && q.Kind != "" {
		query.Set("kind", string(q.Kind))
	}
	return &Watcher{client: c, query: query, token: q.Since, next: q.Since}
}

// Next waits for the next event, through any outage, until ctx ends. The watcher remains usable after an error.
//
// [ErrCompacted] and [ErrRestored] report a gap: some events are lost. Read the current state, and then call Next
// again, which continues from before that read.
func (w *Watcher) Next(ctx context.Context) (Event, error) {
	for len(w.events) == 0 {
		if err := w.fetch(ctx); err != nil {
			return Event{}, err
		}
	}
	event := w.events[0]
	if w.events = w.events[1:]; len(w.events) == 0 {
		w.token = w.next
	}
	return event, nil
}

// Token returns the position from which another watch, even in another process, continues without missing an event.
// Events arrive in pages, and that watch repeats those of a page that Next has delivered only in part.
func (w *Watcher) Token() string { return w.token }

// fetch reads the page after the last one (rule 8).
func (w *Watcher) fetch(ctx context.Context) error {
	events, next, err := w.page(ctx, w.next, 30*time.Second, true)
	switch codeOf(err) {
	case "":
		if w.events, w.next = events, next; len(events) == 0 {
			w.token = next
		}
	case ErrCompacted:
		var gap struct{ Resume string }
		if json.Unmarshal(err.(*Error).Problem, &gap) == nil {
			w.token, w.next = gap.Resume, gap.Resume
		}
	case ErrRestored:
		// The new position must be fixed before the caller reads the current state.
		if err := w.skipToNow(ctx); err != nil {
			return err
		}
	}
	return err
}

func (w *Watcher) skipToNow(ctx context.Context) error {
	_, now, err := w.page(ctx, "", 0, false)
	if err == nil {
		w.token, w.next = now, now
	}
	return err
}

func (w *Watcher) page(ctx context.Context, since string, wait time.Duration, persists bool) ([]Event, string, error) {
	w.query.Set("wait", strconv.Itoa(int(wait.Seconds())))
	if w.query.Del("since"); since != "" {
		w.query.Set("since", since)
	}
	var page struct {
		Events []json.RawMessage
		Next   string
	}
	r := &request{Method: http.MethodGet, Path: "/watch?" + w.query.Encode(), class: classWait, persists: persists}
	if err := w.client.link.do(ctx, w.client.ctx, r, &page); err != nil {
		return nil, "", err
	}
	events := make([]Event, len(page.Events))
	for i, raw := range page.Events {
		if err := events[i].decode(raw); err != nil {
			return nil, "", newError("internal", err, "cannot decode an event")
		}
	}
	return events, page.Next, nil
}

func (e *Event) decode(raw []byte) error {
	if err := json.Unmarshal(raw, e); err != nil {
		return err
	}
	switch e.Kind {
	case KindConfig:
		document := valueDocument{Path: e.Name}
		err := json.Unmarshal(raw, &document)
		e.Value = document.decode()
		return err
	case KindService:
		document := instanceDocument{Instance: Instance{Service: e.Name}}
		err := json.Unmarshal(raw, &document)
		e.Instance, e.revision = document.Instance, document.Revision
		return err
	}
	return nil
}
