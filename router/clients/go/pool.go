package wardlock

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"time"
)

const poolSize = 16

// A pool finds each acquire a session that does not use its names yet (rule 7), because in the cluster a session's
// second request for a name replaces the first. An explicit session has a pool of size one.
type pool struct {
	client   *Client
	explicit *Session

	mu      sync.Mutex
	slots   []slot
	used    map[key]uint32 // has a bit for each slot that uses the name
	waiting []*claim       // in order of arrival
}

// A key is a name in the namespace of its kind.
type key struct {
	kind Kind
	name string
}

type slot struct {
	session  *future[*Session]
	claims   int
	lastUsed time.Time
}

// A claim reserves names in one slot, from before an acquire is sent until its release or cancellation is answered.
type claim struct {
	pool  *pool
	keys  []key
	slot  int
	ready chan struct{} // closed when a claim that had to wait has its slot
}

func newPool(c *Client, size int) *pool {
	return &pool{client: c, slots: make([]slot, size), used: map[key]uint32{}}
}

func (p *pool) claim(ctx context.Context, keys []key, wait bool) (*claim, error) {
	c := &claim{pool: p, keys: keys}
	p.mu.Lock()
	if p.place(c) {
		p.mu.Unlock()
		return c, nil
	}
	if !wait {
		p.mu.Unlock()
		return nil, newError(ErrHeld, nil, "this client is using %s in every available session", describe(keys))
	}
	c.ready = make(chan struct{})
	p.waiting = append(p.waiting, c)
	p.mu.Unlock()

	var err error
	select {
	case <-c.ready:
		return c, nil
	case <-ctx.Done():
		err = waitEnded(ctx, keys)
	case <-p.client.ctx.Done():
		err = closedError()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiting, c); i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
	} else {
		p.vacate(c)
	}
	return nil, err
}

// place takes the lowest slot that fits, so that the higher ones become idle.
func (p *pool) place(c *claim) bool {
	var taken uint32
	for _, k := range c.keys {
		taken |= p.used[k]
	}
	if c.slot = bits.TrailingZeros32(^taken); c.slot >= len(p.slots) {
		return false
	}
	for _, k := range c.keys {
		p.used[k] |= 1 << c.slot
	}
	p.slots[c.slot].claims++
	return true
}

func (p *pool) vacate(c *claim) {
	for _, k := range c.keys {
		if p.used[k] &^= 1 << c.slot; p.used[k] == 0 {
			delete(p.used, k)
		}
	}
	p.slots[c.slot].claims--
	p.slots[c.slot].lastUsed = time.Now()
	p.waiting = slices.DeleteFunc(p.waiting, func(waiter *claim) bool {
		placed := p.place(waiter)
		if placed {
			close(waiter.ready)
		}
		return placed
	})
}

func (c *claim) free() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.pool.vacate(c)
}

// session returns the session of the claim's slot. It opens one if the slot has none, or a lost one.
func (c *claim) session(ctx context.Context) (*Session, error) {
	p := c.pool
	if p.explicit != nil {
		return p.explicit, nil
	}
	p.mu.Lock()
	f := p.slots[c.slot].session
	if f == nil || f.isDone() && (f.err != nil || f.value.Context().Err() != nil) {
		f = start(func() (*Session, error) { return p.client.openSession(context.Background(), p, SessionOptions{}) })
		p.slots[c.slot].session = f
	}
	p.mu.Unlock()
	select {
	case <-f.done:
		return f.value, f.err
	case <-ctx.Done():
		return nil, interrupted(ctx, nil)
	}
}

// retire removes a session from the pool if it has not been used for its TTL, and reports whether it did.
func (p *pool) retire(s *Session) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, slot := range p.slots {
		f := slot.session
		if f != nil && f.isDone() && f.value == s && slot.claims == 0 && time.Since(slot.lastUsed) > s.ttl {
			p.slots[i].session = nil
			return true
		}
	}
	return false
}
