package wardlock

import (
	"context"
	"net/url"
	"runtime"
	"time"
)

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
	// Since is a result of [Watcher.Token], or the token of a [Snapshot]. By default the watch begins now.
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

	// Value is the new value of a path. Check [Value.Forgotten] before you use its data.
	Value Value `json:"-"`
	// Instance has the fields of a service's instance that the event carries.
	Instance Instance `json:"-"`

	revision uint64 // orders the events of a service
}

// A Watcher delivers each event once, and those of one name in order. Only Close may be called concurrently with its
// other methods.
//
// It keeps one call open while you read it. If you fall behind, or do not call Next for five seconds, it gives up that
// call, and later continues where it was. So it holds little memory, and closing it is optional.
type Watcher struct {
	feed   *feed
	close  context.CancelCauseFunc
	token  string  // the position after the last page that was delivered in full
	events []Event // the undelivered part of the current page
}

// Watch begins a watch. It sees every change that begins after the call has returned, so to miss nothing, first watch
// and then read the current state.
func (c *Client) Watch(ctx context.Context, q Query) (*Watcher, error) {
	if len(q.Names)+len(q.Prefixes) == 0 || len(q.Names) > 0 && q.Kind == "" {
		return nil, newError(ErrInvalid, nil, "a watch needs prefixes, or a kind and names")
	}
	life, cancel := context.WithCancelCause(c.ctx)
	w := &Watcher{feed: c.watchFeed(life, q.values()), close: cancel}
	// The client's context would otherwise keep that of each watcher that is never closed.
	runtime.AddCleanup(w, func(cancel context.CancelCauseFunc) { cancel(nil) }, cancel)
	if w.restart(q.Since); q.Since == "" {
		if err := w.skipToNow(ctx); err != nil {
			w.Close()
			return nil, err
		}
	}
	return w, nil
}

func (q Query) values() url.Values {
	query := url.Values{"prefix": q.Prefixes}
	if len(q.Names) > 0 {
		query[string(q.Kind)] = q.Names
	}
	if len(q.Prefixes) > 0 && q.Kind != "" {
		query.Set("kind", string(q.Kind))
	}
	return query
}

func (c *Client) watchFeed(owner context.Context, query url.Values) *feed {
	return &feed{link: c.link, owner: owner, path: "/watch?" + query.Encode(), patience: maxSilence}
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
		w.token = w.feed.since
	}
	return event, nil
}

// Token returns the position from which another watch, even in another process, continues without missing an event.
// Events arrive in pages, and that watch repeats those of a page that Next has delivered only in part.
func (w *Watcher) Token() string { return w.token }

// Close ends the watch at once. Next then fails with [ErrClosed], after the events of its current page.
func (w *Watcher) Close() { w.close(newError(ErrClosed, nil, "the watcher is closed")) }

// fetch reads the page after the last one (rule 8).
func (w *Watcher) fetch(ctx context.Context) error {
	w.feed.persists = true
	events, _, err := readPage(ctx, w.feed)
	switch codeOf(err) {
	case "":
		if w.events = events; len(events) == 0 {
			w.token = w.feed.since
		}
	case ErrCompacted:
		var gap struct{ Resume string }
		if unmarshal(err.(*Error).Problem, &gap) == nil {
			w.restart(gap.Resume)
		}
	case ErrRestored:
		// The new position must be fixed before the caller reads the current state.
		if err := w.skipToNow(ctx); err != nil {
			return err
		}
	}
	return err
}

func (w *Watcher) restart(token string) {
	w.feed.restart(token)
	w.token = token
}

// skipToNow drops the first page of a new call, because no token stands before its events.
func (w *Watcher) skipToNow(ctx context.Context) error {
	w.feed.restart("")
	w.feed.persists = false
	if _, _, err := readPage(ctx, w.feed); err != nil {
		w.feed.restart(w.token)
		return err
	}
	w.token = w.feed.since
	return nil
}

// readPage waits for the next page of a watch, and keeps its token.
func readPage(ctx context.Context, f *feed) (events []Event, completeAt time.Time, err error) {
	var page eventPage
	if _, err := f.next(ctx, &page); err != nil {
		return nil, time.Time{}, err
	}
	events = make([]Event, len(page.Events))
	for i := range page.Events {
		if events[i], err = page.Events[i].decode(page.attachment); err != nil {
			f.rewind()
			return nil, time.Time{}, newError("internal", err, "cannot decode an event")
		}
	}
	f.keep(page.Next)
	return events, f.completeAt(page.CompleteAfterMs), nil
}

// pageEvents is the maximum number of events in a page of an open watch.
const pageEvents = 256

type eventPage struct {
	attachment      `json:"-"`
	Events          []eventDocument `json:"events"`
	Next            string          `json:"next"`
	CompleteAfterMs *int64          `json:"completeAfterMs"`
}

func (p *eventPage) decode(body []byte) error {
	p.Events = roomForObjects[eventDocument](body, pageEvents)
	return unmarshal(body, p)
}

// An eventDocument has the fields of all kinds of events.
type eventDocument struct {
	Event
	Value       *span  `json:"value"`
	ContentType string `json:"contentType"`
	Version     uint64 `json:"version"`

	InstanceID string   `json:"instanceId"`
	Address    string   `json:"address"`
	Port       int      `json:"port"`
	Weight     int      `json:"weight"`
	Health     Health   `json:"health"`
	Tags       []string `json:"tags"`
	Revision   uint64   `json:"revision"`
}

func (d *eventDocument) decode(from attachment) (e Event, err error) {
	switch e = d.Event; e.Kind {
	case KindConfig:
		e.Value, err = valueDocument{e.Name, d.Value, d.ContentType, d.Version, e.Type == "put" && d.Value == nil}.decode(from)
	case KindService:
		e.Instance, e.revision = Instance{e.Name, d.InstanceID, d.Address, d.Port, d.Weight, d.Health, d.Tags, nil}, d.Revision
	}
	return e, err
}
