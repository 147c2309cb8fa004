package wardlock

import (
	"context"
	"slices"
	"strings"
)

// holderKey finds the nearest context of a guard among the ancestors of a context.
type holderKey struct{}

// holderOf returns the guard under which the caller works, if its context proves that. A context that ends with a guard
// cannot outlast a wait for that guard's release. Any other derived one may be that of an independent goroutine, so it
// counts only in the goroutine that runs guarded work.
func holderOf(ctx context.Context) *guard {
	held, ok := ctx.Value(holderKey{}).(*checkedContext)
	if ok && (ctx.Done() == held.Context.Done() || held.isWork && calledByWork()) {
		return held.guard
	}
	return nil
}

// A hold is one name of an acquisition, in its mode.
type hold struct {
	key
	mode    Mode
	permits int
}

func (a *acquisition) holdOf(i int) hold {
	h := hold{key: a.keys[i], mode: a.body.Mode}
	if a.body.Locks != nil {
		h.mode, h.permits = a.body.Locks[i].Mode, a.body.Locks[i].Permits
	} else if a.body.Permits != nil {
		h.permits = *a.body.Permits
	}
	if h.permits > 0 {
		h.mode = Semaphore
	} else if h.mode == "" {
		h.mode = Exclusive
	}
	return h
}

// checkNesting fails if the acquisition would wait for a guard under which its own caller works.
func (a *acquisition) checkNesting(c *Client) error {
	for i := range a.keys {
		asked, permitsHeld := a.holdOf(i), 0
		for g := a.holder; g != nil; g = g.origin.holder {
			if g.session.client != c || g.Err() != nil {
				continue
			}
			// The locks of one session do not wait for each other in a hierarchy.
			inHierarchy := a.root() != "" && g.origin.root() != "" && a.session != g.session
			for _, held := range g.holds() {
				if held.key == asked.key && held.mode == Semaphore {
					permitsHeld++
				}
				if asked.waitsFor(held, inHierarchy) || asked.mode == Semaphore && permitsHeld >= asked.permits && permitsHeld > 0 {
					return newError(ErrAlreadyHeld, nil, "the caller would wait for itself, because it holds %s, and locks are "+
						"not reentrant", describe([]key{held.key}))
				}
			}
		}
	}
	return nil
}

func (g *guard) holds() []hold {
	g.session.mu.Lock()
	defer g.session.mu.Unlock()
	holds := make([]hold, len(g.origin.keys))
	for i := range holds {
		if holds[i] = g.origin.holdOf(i); g.convertedTo != "" {
			holds[i].mode = g.convertedTo
		}
	}
	return holds
}

func (asked hold) waitsFor(held hold, inHierarchy bool) bool {
	if asked.kind != held.kind || asked.mode != Exclusive && held.mode != Exclusive {
		return false
	}
	covers := func(above, below hold) bool {
		return slices.Contains([]Mode{Exclusive, Shared}, above.mode) && strings.HasPrefix(below.name, above.name+"/")
	}
	return asked.name == held.name || inHierarchy && (covers(asked, held) || covers(held, asked))
}
