package wardlock

import (
	"context"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A shard remembers 4,096 results of a session, and a waiting set fails if its own are pushed out. These limits
	// leave room for the release of all that the session has, and for the acquire and release of each later name.
	maxSessionNames   = 1900
	maxNamesBehindSet = 900
)

// A pool finds each acquire a session that does not use its names yet (rule 7), because in the cluster a session's
// second request for a name replaces the first. An explicit session has a pool of its own, with no other session.
type pool struct {
	client   *Client
	explicit *Session

	mu    sync.Mutex
	names map[key]*usage
	slots []*slot
	full  bitset // the slots that take no more claims

	waiting []*claim // those of an explicit session, by priority and then by arrival
}

// A key is a name in the namespace of its kind.
type key struct {
	kind Kind
	name string
}

// kindRoot is the namespace of the roots of hierarchies. The locks of one session do not wait for each other in a
// hierarchy, so a slot takes only one claim below each root.
const kindRoot Kind = "root"

// A usage is the state of a name that has claims.
type usage struct {
	claims int
	slots  bitset
	// Tries have their own queue, because only the cluster knows whether the waits are blocked or merely in flight.
	waits, tries turns
	refusal      atomic.Pointer[refusal] // the latest one of a try
	holders      atomic.Int32            // the guards of the name that are neither lost nor released
	isStalled    atomic.Bool             // an acquire has found the cluster unavailable, and none has been answered since
}

// A slot is the place of a session, and of those that replace it.
type slot struct {
	index          int
	session        *future[*Session]
	names          int
	waitingSets    int
	namesBehindSet int // claimed since the slot last had no waiting set
	lastUsed       time.Time
}

// A claim reserves names in one slot, from before an acquire is sent until its release or cancellation is answered.
type claim struct {
	pool         *pool
	keys         []key
	names        []claimedName
	slot         *slot
	priority     int
	isWaitingSet bool
	ready        chan struct{} // closed when a waiting claim of an explicit session has its turns
}

type claimedName struct {
	key
	*usage
	queue   *turns // nil for a root
	hasTurn bool
}

func newPool(c *Client) *pool { return &pool{client: c, names: map[key]*usage{}} }

// claim waits for the turn of each name, and then chooses a slot.
func (p *pool) claim(ctx context.Context, a *acquisition) (*claim, error) {
	c := p.newClaim(a)
	if !c.takeTurns(ctx, a.waits) {
		c.free()
		switch isBusy := a.waits && !c.isStalled() && p.client.link.openSocket() != nil; {
		case p.client.ctx.Err() != nil:
			return nil, closedError()
		case isBusy:
			a.isCounted = true
			return nil, waitEnded(ctx, a.keys)
		case !a.waits && p.explicit != nil:
			return nil, newError(ErrHeld, nil, "the session is already using %s", describe(a.keys))
		}
		return nil, interrupted(ctx, nil)
	}
	if p.explicit == nil {
		p.place(c, a.waits)
	}
	return c, nil
}

func (c *claim) isStalled() bool {
	return slices.ContainsFunc(c.names, func(name claimedName) bool { return name.isStalled.Load() })
}

func (c *claim) setStalled(isStalled bool) {
	for _, name := range c.names {
		name.isStalled.Store(isStalled)
	}
}

// countHolder adds 1 or -1 to the holders of the claim's names.
func (c *claim) countHolder(change int32) {
	for _, name := range c.names {
		name.holders.Add(change)
	}
}

func (p *pool) newClaim(a *acquisition) *claim {
	keys, root := a.keys, a.root()
	c := &claim{pool: p, keys: keys, priority: a.body.Priority}
	if len(keys) > 1 {
		// With one order for all, no two sets wait for each other's turns.
		byName := func(a, b key) int { return strings.Compare(a.name, b.name) }
		keys = slices.Compact(slices.SortedFunc(slices.Values(keys), byName))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range keys {
		u := p.useLocked(k)
		queue := &u.waits
		if p.explicit == nil && !a.waits {
			queue = &u.tries
		}
		c.names = append(c.names, claimedName{key: k, usage: u, queue: queue})
	}
	if root != "" && p.explicit == nil {
		// It has no queue, or the waiters of one name would hold up those of all others.
		k := key{kindRoot, root}
		c.names = append(c.names, claimedName{key: k, usage: p.useLocked(k)})
	}
	return c
}

func (p *pool) useLocked(k key) *usage {
	u := p.names[k]
	if u == nil {
		u = new(usage)
		p.names[k] = u
	}
	u.claims++
	return u
}

// place takes the lowest slot that fits, so that the higher ones become idle.
func (p *pool) place(c *claim, waits bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var index int
	for word := 0; index == 64*word; word++ {
		taken := p.full.word(word)
		for _, name := range c.names {
			taken |= name.slots.word(word)
		}
		index += bits.TrailingZeros64(^taken)
	}
	if index == len(p.slots) {
		p.slots = append(p.slots, &slot{index: index})
	}
	for _, name := range c.names {
		name.slots.set(index, true)
	}
	c.slot = p.slots[index]
	c.slot.names += len(c.names)
	c.slot.namesBehindSet += len(c.names)
	if c.isWaitingSet = waits && len(c.keys) > 1; c.isWaitingSet {
		c.slot.waitingSets++
	}
	p.updateLocked(c.slot)
}

func (p *pool) updateLocked(s *slot) {
	if s.waitingSets == 0 {
		s.namesBehindSet = 0
	}
	p.full.set(s.index, s.names >= maxSessionNames || s.namesBehindSet >= maxNamesBehindSet)
}

// granted lets the next acquires of the names go to the cluster, unless they need this very session.
func (c *claim) granted() {
	if c.pool.explicit == nil {
		c.pool.mu.Lock()
		defer c.pool.mu.Unlock()
		c.endTurnsLocked()
		c.pool.updateLocked(c.slot)
	}
}

// beginConversion limits the later calls of the claim's session as a waiting set does, until granted is called.
func (c *claim) beginConversion() {
	if c.pool.explicit == nil {
		c.pool.mu.Lock()
		defer c.pool.mu.Unlock()
		c.isWaitingSet = true
		c.slot.waitingSets++
	}
}

func (c *claim) endTurnsLocked() {
	for i := range c.names {
		if name := &c.names[i]; name.hasTurn {
			name.hasTurn = false
			name.queue.end(c.priority)
		}
	}
	if c.isWaitingSet {
		c.isWaitingSet = false
		c.slot.waitingSets--
	}
}

func (c *claim) free() {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	c.endTurnsLocked()
	p.waiting = slices.DeleteFunc(p.waiting, func(waiter *claim) bool { return waiter == c || waiter.takeAllTurnsLocked() })
	for _, name := range c.names {
		if name.claims--; name.claims == 0 {
			delete(p.names, name.key)
		} else if c.slot != nil {
			name.slots.set(c.slot.index, false)
		}
	}
	if c.slot != nil {
		c.slot.names -= len(c.names)
		c.slot.lastUsed = time.Now()
		p.updateLocked(c.slot)
	}
}

// session returns the session of the claim's slot. It opens one if the slot has none, or a lost one.
func (c *claim) session(ctx context.Context) (*Session, error) {
	p := c.pool
	if p.explicit != nil {
		return p.explicit, nil
	}
	p.mu.Lock()
	f := c.slot.session
	if f == nil || f.isDone() && (f.err != nil || f.value.Context().Err() != nil) {
		f = start(func() (*Session, error) {
			return p.client.openSession(context.Background(), p, c.slot, SessionOptions{})
		})
		c.slot.session = f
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
	if s.slot == nil || s.slot.names > 0 || time.Since(s.slot.lastUsed) <= s.ttl {
		return false
	}
	if f := s.slot.session; f == nil || !f.isDone() || f.value != s {
		return false
	}
	s.slot.session = nil
	return true
}

type bitset []uint64

func (b bitset) word(i int) uint64 {
	if i < len(b) {
		return b[i]
	}
	return 0
}

func (b *bitset) set(i int, value bool) {
	for len(*b) <= i/64 {
		*b = append(*b, 0)
	}
	if (*b)[i/64] &^= 1 << (i % 64); value {
		(*b)[i/64] |= 1 << (i % 64)
	}
}
