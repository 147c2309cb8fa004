package wardlock

import (
	linked "container/list"
	"context"
	"slices"
)

// maxUnanswered limits the acquires of one name and priority that are at the cluster.
const maxUnanswered = 16

// turns decide which acquires of a name go to the cluster. Only those of the same or a higher priority hold up an
// acquire, so the cluster always knows the most urgent ones. The pool's mutex guards all fields.
type turns struct {
	active  []int       // the priorities of the acquires that have a turn
	waiting linked.List // of *turnWaiter, by priority and then by arrival
}

type turnWaiter struct {
	priority int
	ready    chan struct{} // closed when the waiter has its turn
}

// take gives an acquire a turn, if there is one.
func (t *turns) take(priority int) bool {
	ahead := 0
	for _, active := range t.active {
		if active >= priority {
			ahead++
		}
	}
	if ahead >= maxUnanswered {
		return false
	}
	t.active = append(t.active, priority)
	return true
}

// enqueue adds a waiter, and returns its place.
func (t *turns) enqueue(w *turnWaiter) *linked.Element {
	for place := t.waiting.Back(); place != nil; place = place.Prev() {
		if place.Value.(*turnWaiter).priority >= w.priority {
			return t.waiting.InsertAfter(w, place)
		}
	}
	return t.waiting.PushFront(w)
}

// end ends a turn, and gives turns to the waiters that can now have one.
func (t *turns) end(priority int) {
	i := slices.Index(t.active, priority)
	t.active = slices.Delete(t.active, i, i+1)
	for first := t.waiting.Front(); first != nil && t.take(first.Value.(*turnWaiter).priority); first = t.waiting.Front() {
		close(t.waiting.Remove(first).(*turnWaiter).ready)
	}
}

// takeTurns reports whether the claim has got the turns of all its names.
func (c *claim) takeTurns(ctx context.Context, waits bool) bool {
	p := c.pool
	if p.explicit == nil {
		for i := range c.names {
			if name := &c.names[i]; name.queue != nil && !c.takeTurn(ctx, name) {
				return false
			}
		}
		return true
	}
	// Here a turn lasts until the release, so a set that kept some could block the holder that it waits for.
	p.mu.Lock()
	if hasTurns := c.takeAllTurnsLocked(); hasTurns || !waits {
		p.mu.Unlock()
		return hasTurns
	}
	c.ready = make(chan struct{})
	place := len(p.waiting)
	for place > 0 && p.waiting[place-1].priority < c.priority {
		place--
	}
	p.waiting = slices.Insert(p.waiting, place, c)
	p.mu.Unlock()
	select {
	case <-c.ready:
		return true
	case <-ctx.Done():
	case <-p.client.ctx.Done():
	}
	return false
}

func (c *claim) takeTurn(ctx context.Context, name *claimedName) bool {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if name.hasTurn = name.queue.take(c.priority); name.hasTurn {
		return true
	}
	waiter := &turnWaiter{priority: c.priority, ready: make(chan struct{})}
	place := name.queue.enqueue(waiter)
	p.mu.Unlock()
	select {
	case <-waiter.ready:
	case <-ctx.Done():
	case <-p.client.ctx.Done():
	}
	p.mu.Lock()
	select {
	case <-waiter.ready:
		name.hasTurn = true
	default:
		name.queue.waiting.Remove(place)
	}
	return name.hasTurn && ctx.Err() == nil
}

func (c *claim) takeAllTurnsLocked() bool {
	if slices.ContainsFunc(c.names, func(name claimedName) bool { return len(name.queue.active) > 0 }) {
		return false
	}
	for i := range c.names {
		c.names[i].hasTurn = c.names[i].queue.take(c.priority)
	}
	if c.ready != nil {
		close(c.ready)
	}
	return true
}
