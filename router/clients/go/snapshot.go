package wardlock

import (
	"bytes"
	"context"
	"net/url"
	"slices"
	"time"
)

// snapshotPatience exceeds the 60 seconds that a gateway allows for a large read.
const snapshotPatience = 70 * time.Second

// A Snapshot is one state of the values under a prefix. It has all changes of a transaction or none.
type Snapshot struct {
	// Values has the values by path.
	Values map[string]Value
	// Token is the [Query.Since] from which a watch sees every later change.
	Token string
}

// Snapshot reads all values whose paths begin with the prefix, in one step.
func (c *Client) Snapshot(ctx context.Context, prefix string) (Snapshot, error) {
	state, err := c.snapshot(ctx, url.Values{"prefix": {prefix}})
	if err != nil {
		return Snapshot{}, err
	}
	values := make(map[string]Value, len(state.values))
	for _, value := range state.values {
		values[value.Path] = value.clone()
	}
	return Snapshot{Values: values, Token: state.token}, nil
}

// Paths returns the sorted paths that have a value and begin with the prefix. Like a [Snapshot], they are of one state.
func (c *Client) Paths(ctx context.Context, prefix string) ([]string, error) {
	state, err := c.snapshot(ctx, url.Values{"prefix": {prefix}, "values": {"false"}})
	if len(state.paths) == 1 && len(state.paths[0]) > 0 {
		return state.paths[0], err
	}
	return slices.Concat(state.paths...), err
}

func (c *Client) snapshot(ctx context.Context, query url.Values) (state, error) {
	f := c.snapshotFeed(c.ctx, query)
	defer f.rewind()
	return readState(ctx, f)
}

func (c *Client) snapshotFeed(owner context.Context, query url.Values) *feed {
	path := "/config:snapshot?" + query.Encode()
	return &feed{link: c.link, owner: owner, path: path, patience: snapshotPatience, dependsOnRights: true}
}

// A state is a snapshot or one of its updates.
type state struct {
	paths      [][]string // those of each part
	values     []Value    // one for each path, unless only the paths were read; they share their answers' memory
	deleted    []string
	token      string
	replaces   bool
	completeAt time.Time
}

// A part is one answer of a state. Its values are attached in the order of their paths.
type part struct {
	attachment      `json:"-"`
	Paths           []string `json:"paths"`
	Versions        []uint64 `json:"versions"`
	Sizes           []int    `json:"sizes"`
	ContentTypes    []string `json:"contentTypes"`
	Deleted         []string `json:"deleted"`
	Token           string   `json:"token"`
	Replace         bool     `json:"replace"`
	CompleteAfterMs *int64   `json:"completeAfterMs"`
}

// decode leaves the strings in the body, because copying each one takes as long as all the rest.
func (p *part) decode(body []byte) error {
	paths, _, _ := bytes.Cut(body, []byte("]"))
	count := bytes.Count(paths, []byte(`"`)) / 2
	if p.Paths = make([]string, 0, count); len(p.attached) > 0 {
		p.Versions, p.Sizes, p.ContentTypes = make([]uint64, 0, count), make([]int, 0, count), make([]string, 0, count)
	}
	return unmarshalShared(body, p)
}

// readState collects the parts up to the next token.
func readState(ctx context.Context, f *feed) (state, error) {
	var s state
	for s.token == "" {
		var p part
		place, err := f.next(ctx, &p)
		if err != nil {
			return state{}, err
		}
		if place.isLast && p.Token == "" {
			return state{}, newError("internal", nil, "the response to GET %s ends without a token", f.path)
		}
		// The parts of a call that was cut off belong to another state.
		if place.isFirst {
			s = state{}
		}
		if s.values, err = p.appendValues(s.values); err != nil {
			f.rewind()
			return state{}, err
		}
		s.paths, s.deleted = append(s.paths, p.Paths), append(s.deleted, p.Deleted...)
		s.token, s.replaces, s.completeAt = p.Token, p.Replace, f.completeAt(p.CompleteAfterMs)
	}
	f.keep(s.token)
	return s, nil
}

func (p *part) appendValues(values []Value) ([]Value, error) {
	if min(len(p.Paths), len(p.Versions), len(p.ContentTypes)) < len(p.Sizes) {
		return nil, newError("internal", nil, "the lists of a snapshot differ in length")
	}
	values, offset := slices.Grow(values, len(p.Sizes)), 0
	for i, size := range p.Sizes {
		data, err := p.share(span{offset, size})
		if err != nil {
			return nil, err
		}
		values = append(values, Value{Path: p.Paths[i], Data: data, ContentType: p.ContentTypes[i], Version: p.Versions[i]})
		offset += size
	}
	return values, nil
}
