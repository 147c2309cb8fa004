package wardlock

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// cacheWait is the wait of a cache's pages. While nothing changes, the age stays below twice this time.
	cacheWait = 4 * time.Second
	// cacheReads is the maximum number of reads that a cache has in flight.
	cacheReads = 32
)

// A Cache is a local view of the names under a prefix, which a watch keeps up to date. Reading it makes no call, and
// also works during an outage. An entry never goes back to an earlier state, but two entries can be from different
// moments.
//
// A Cache is safe for concurrent use. Entries are shared between readers, so do not modify them.
type Cache[T any] struct {
	client *Client
	source source[T]
	close  context.CancelFunc

	mu      sync.RWMutex
	entries map[string]*entry[T]
	current time.Time // the cache has every change from before this time
	changed chan struct{}
	err     error
}

// An entry is the state of one name. It does not change once the cache has it.
type entry[T any] struct {
	value T

	revisions   []uint64 // those of a service's instances
	isPartial   bool     // a lock has further holders
	queueLength int      // that of a lock, at its last read
}

// A source tells a cache how to read one kind of names. A nil entry means that the name has none.
type source[T any] struct {
	kind   Kind
	prefix string
	// list returns the entries that the list shows in full, the names of the others, and the watch token.
	list func(context.Context) (entries map[string]*entry[T], unread []string, token string, err error)
	// read returns the current entry.
	read func(ctx context.Context, name string) (*entry[T], error)
	// apply returns the entry after its events of one page, and reads what they lack. They can be older than the entry.
	apply func(ctx context.Context, name string, old *entry[T], events []Event) (*entry[T], error)
}

// CacheValues returns a cache of the configuration values under a prefix, by path. The context limits only the first
// load.
func (c *Client) CacheValues(ctx context.Context, prefix string) (*Cache[Value], error) {
	read := func(ctx context.Context, path string) (*entry[Value], error) {
		value, err := c.Get(ctx, path)
		if codeOf(err) == ErrNoValue {
			return nil, nil
		}
		return &entry[Value]{value: value}, err
	}
	return newCache(ctx, c, source[Value]{
		kind: KindConfig, prefix: prefix, read: read,
		list: func(ctx context.Context) (map[string]*entry[Value], []string, string, error) {
			paths, token, err := c.listPaths(ctx, prefix)
			return map[string]*entry[Value]{}, paths, token, err
		},
		apply: func(ctx context.Context, path string, old *entry[Value], events []Event) (*entry[Value], error) {
			switch latest := events[len(events)-1].Value; {
			case old != nil && latest.revision <= old.value.revision:
				return old, nil
			case old != nil && latest.Data != nil:
				return &entry[Value]{value: latest}, nil
			}
			return read(ctx, path)
		},
	})
}

func newCache[T any](ctx context.Context, client *Client, source source[T]) (*Cache[T], error) {
	c := &Cache[T]{client: client, source: source, changed: make(chan struct{})}
	token, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	ctx, c.close = context.WithCancel(client.ctx)
	go c.follow(ctx, token)
	return c, nil
}

// Get returns the entry with this name, and whether there is one.
func (c *Cache[T]) Get(name string) (T, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if e := c.entries[name]; e != nil {
		return e.value, true
	}
	var none T
	return none, false
}

// Snapshot returns all entries in a new map.
func (c *Cache[T]) Snapshot() map[string]T {
	c.mu.RLock()
	defer c.mu.RUnlock()
	snapshot := make(map[string]T, len(c.entries))
	for name, e := range c.entries {
		snapshot[name] = e.value
	}
	return snapshot
}

// Age returns an upper bound: the cache has every change that was complete so long ago. It stays below about ten
// seconds while the cluster is reachable, and keeps growing while it is not.
func (c *Cache[T]) Age() time.Duration {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return -left(c.current)
}

// Err returns the reason why the last update failed, such as [ErrUnavailable] or [ErrAccessDenied], or nil. The cache
// keeps trying until it or its client is closed.
func (c *Cache[T]) Err() error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.err
}

// Changed returns a channel that is closed at the next update of the entries. To miss none, call it before you read
// them.
func (c *Cache[T]) Changed() <-chan struct{} {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.changed
}

// Close stops the updates. The entries remain readable, and their age grows.
func (c *Cache[T]) Close() { c.close() }

func (c *Cache[T]) follow(ctx context.Context, token string) {
	w := c.client.watcher(Query{Kind: c.source.kind, Prefixes: []string{c.source.prefix}})
	for ctx.Err() == nil {
		next, err := c.update(ctx, w, token)
		if code := codeOf(err); code == ErrCompacted || code == ErrRestored {
			next, err = c.load(ctx)
		}
		c.mu.Lock()
		if c.err = err; ctx.Err() != nil {
			c.err = newError(ErrClosed, nil, "the cache is closed")
		}
		c.mu.Unlock()
		if err == nil {
			token = next
		} else {
			sleep(ctx, 10*backoff())
		}
	}
}

// load replaces all entries in one step, and returns the token from which to watch.
func (c *Cache[T]) load(ctx context.Context) (string, error) {
	began := time.Now()
	entries, unread, token, err := c.source.list(ctx)
	if err == nil {
		err = readEach(unread, entries, func(name string) (*entry[T], error) { return c.source.read(ctx, name) })
	}
	if err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries, c.current = entries, began
	c.notifyLocked()
	return token, nil
}

// update applies one page of events, and returns the token after it.
func (c *Cache[T]) update(ctx context.Context, w *Watcher, token string) (string, error) {
	began := time.Now()
	events, next, err := w.page(ctx, token, cacheWait, false)
	if err != nil {
		return "", err
	}
	byName := map[string][]Event{}
	for _, event := range events {
		byName[event.Name] = append(byName[event.Name], event)
	}
	// The entries can be read without the mutex, because only this goroutine changes them.
	apply := func(name string) (*entry[T], error) { return c.source.apply(ctx, name, c.entries[name], byName[name]) }
	updated := map[string]*entry[T]{}
	if err := readEach(slices.Collect(maps.Keys(byName)), updated, apply); err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range byName {
		delete(c.entries, name)
	}
	maps.Copy(c.entries, updated)
	if len(events) < pageSize {
		c.current = began
	}
	if len(events) > 0 {
		c.notifyLocked()
	}
	return next, nil
}

// readEach reads the names concurrently, and adds the results that are not nil to a map. It leaves no read running.
func readEach[V any](names []string, into map[string]*V, read func(name string) (*V, error)) error {
	for chunk := range slices.Chunk(names, cacheReads) {
		reads := make([]*future[*V], len(chunk))
		for i, name := range chunk {
			reads[i] = start(func() (*V, error) { return read(name) })
		}
		var err error
		for i, f := range reads {
			if <-f.done; f.err != nil {
				err = f.err
			} else if f.value != nil {
				into[chunk[i]] = f.value
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *Cache[T]) notifyLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}
