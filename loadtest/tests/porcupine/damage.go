package main

import (
	"math/rand/v2"
	"slices"
)

// A damage changes one operation as a bug would, so that no order of the history is legal.
type damage struct {
	name, kind string
	// Gets two answered operations, of which a returned before b started. It changes b, which is a copy,
	// and returns whether the two fit the damage.
	change func(h object, a op, b *op) bool
}

var damages = []damage{
	{"repeated-token", "lock", func(_ object, a op, b *op) bool {
		b.What.body.Token = a.What.body.Token
		return a.is("granted") && b.is("granted")
	}},
	{"two-holders", "lock", func(h object, a op, b *op) bool {
		// The holder renews instead of releasing, and the next grant comes before it can expire.
		isRelease := a.is("granted") && b.is("released") && a.What.body.Token == b.What.body.Token
		b.What.kind = "renewed"
		return isRelease && slices.ContainsFunc(h.Ops, func(next op) bool {
			return next.is("granted") && next.start() > a.end() && next.end() < expiry(h, a)
		})
	}},
	{"stale-holder", "lock", func(h object, a op, b *op) bool {
		b.What.body.Held = a.What.body.Held
		return a.What.body.Held != nil && b.is("read") && isBetween(h, a, "released", *b)
	}},
	{"missed-holder", "lock", func(h object, a op, b *op) bool {
		b.What.body.Held = nil
		return a.is("granted") && b.is("read") && slices.ContainsFunc(h.Ops, func(o op) bool {
			return o.is("released") && o.What.body.Token == a.What.body.Token && o.start() > b.end()
		})
	}},
	{"repeated-version", "path", func(_ object, a op, b *op) bool {
		b.What.body.Version = a.What.body.Version
		return a.is("made") && b.is("made")
	}},
	{"stale-read", "path", func(h object, a op, b *op) bool {
		b.What.body.Found = a.What.body.Found
		return a.What.body.Found != nil && b.is("read") && isBetween(h, a, "made", *b)
	}},
	{"ignored-condition", "path", func(h object, a op, b *op) bool {
		b.What.body.Expected = &a.What.body.Version
		return a.is("made") && b.is("made") && isBetween(h, a, "made", *b)
	}},
	{"read-from-the-future", "path", func(_ object, a op, b *op) bool {
		// The read moves to just before the write that it has seen.
		b.Invoked = duration{(a.start() - 1) / 1e9, (a.start() - 1) % 1e9}
		b.Returned = &b.Invoked
		return a.is("made") && b.What.body.Found != nil && b.What.body.Found[0] == a.What.body.Version
	}},
}

func isBetween(h object, a op, kind string, b op) bool {
	return slices.ContainsFunc(h.Ops, func(o op) bool { return o.is(kind) && a.end() < o.start() && o.end() < b.start() })
}

// apply returns a copy with the damage at a random place, if there is one that fits.
func (d damage) apply(h history, random *rand.Rand) (history, bool) {
	if h.kind != d.kind {
		return h, false
	}
	for _, at := range random.Perm(len(h.body.Ops)) {
		// The nearest partner makes the damage hardest to see.
		for _, a := range slices.Backward(h.body.Ops[:at]) {
			if b := h.body.Ops[at]; a.end() < b.start() && b.Returned != nil && d.change(h.body, a, &b) {
				h.body.Ops = slices.Clone(h.body.Ops)
				h.body.Ops[at] = b
				return h, true
			}
		}
	}
	return h, false
}
