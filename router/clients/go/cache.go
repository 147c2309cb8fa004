package wardlock

import (
	"context"
	"maps"
	"net/url"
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
	entries map[string]T
	current time.Time // the cache has every change from before this time
	changed chan struct{}
	err     error
}

// A source tells a cache how to read one kind of names.
type source[T any] struct {
	kind   Kind
	prefix string
	// list returns the entries that the list shows in full, the names of the others, and the watch token.
	list func(context.Context) (entries map[string]T, unread []string, token string, err error)
	// read returns the current entry, if there is one.
	read func(ctx context.Context, name string) (T, bool, error)
	// apply returns the entry after an event, if that is possible without a read. It may be nil.
	apply func(T, Event) (T, bool)
}

// CacheValues returns a cache of the configuration values under a prefix, by path. The context limits only the first
// load.
func (c *Client) CacheValues(ctx context.Context, prefix string) (*Cache[Value], error) {
	return newCache(ctx, c, source[Value]{
		kind: KindConfig, prefix: prefix,
		list: func(ctx context.Context) (map[string]Value, []string, string, error) {
			paths, token, err := c.listPaths(ctx, prefix)
			return map[string]Value{}, paths, token, err
		},
		read: func(ctx context.Context, path string) (Value, bool, error) {
			value, err := c.Get(ctx, path)
			if codeOf(err) == ErrNoValue {
				return value, false, nil
			}
			return value, true, err
		},
		apply: func(old Value, event Event) (Value, bool) {
			if event.Value.revision <= old.revision {
				return old, true
			}
			return event.Value, event.Value.Data != nil
		},
	})
}

// CacheLocks returns a cache of the holders of the locks under a prefix, by name. It is for display and routing: only
// a [Lock] tells you that you hold one. The context limits only the first load.
func (c *Client) CacheLocks(ctx context.Context, prefix string) (*Cache[[]Holder], error) {
	type listed struct {
		LockName    string
		Holders     []Holder
		HolderCount int
	}
	return newCache(ctx, c, source[[]Holder]{
		kind: KindLock, prefix: prefix,
		list: func(ctx context.Context) (entries map[string][]Holder, unread []string, token string, err error) {
			locks, token, err := list[listed](ctx, c, "/locks", url.Values{"prefix": {prefix}, "held": {"true"}}, "locks")
			entries = map[string][]Holder{}
			for _, lock := range locks {
				if len(lock.Holders) < lock.HolderCount {
					unread = append(unread, lock.LockName)
				} else if lock.HolderCount > 0 {
					entries[lock.LockName] = lock.Holders
				}
			}
			return entries, unread, token, err
		},
		read: func(ctx context.Context, name string) ([]Holder, bool, error) {
			holders, err := c.Holders(ctx, name)
			return holders, len(holders) > 0, err
		},
	})
}

// CacheServices returns a cache of the instances of the services under a prefix, by service. The context limits only
// the first load.
func (c *Client) CacheServices(ctx context.Context, prefix string) (*Cache[[]Instance], error) {
	return newCache(ctx, c, source[[]Instance]{
		kind: KindService, prefix: prefix,
		list: func(ctx context.Context) (_ map[string][]Instance, unread []string, token string, err error) {
			services, token, err := list[Instance](ctx, c, "/services", url.Values{"prefix": {prefix}}, "services")
			for _, service := range services {
				unread = append(unread, service.Service)
			}
			return map[string][]Instance{}, unread, token, err
		},
		read: func(ctx context.Context, service string) ([]Instance, bool, error) {
			instances, err := c.Instances(ctx, service)
			return instances, len(instances) > 0, err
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
	entry, ok := c.entries[name]
	return entry, ok
}

// Snapshot returns all entries in a new map.
func (c *Cache[T]) Snapshot() map[string]T {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return maps.Clone(c.entries)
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
		err = c.read(ctx, unread, entries)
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

// update applies one page of events, and returns the token after it. Events lack some fields, and can be older than an
// entry that was read, so most changes are taken as a hint to read the entry again.
func (c *Cache[T]) update(ctx context.Context, w *Watcher, token string) (string, error) {
	began := time.Now()
	events, next, err := w.page(ctx, token, cacheWait, false)
	if err != nil {
		return "", err
	}
	latest := map[string]Event{}
	for _, event := range events {
		latest[event.Name] = event
	}
	updated := map[string]T{}
	var unread []string
	for name, event := range latest {
		entry, isKnown := c.Get(name)
		if isKnown = isKnown && c.source.apply != nil; isKnown {
			entry, isKnown = c.source.apply(entry, event)
		}
		if isKnown {
			updated[name] = entry
		} else {
			unread = append(unread, name)
		}
	}
	if err := c.read(ctx, unread, updated); err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range unread {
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

// read adds the current entries of the names to a map.
func (c *Cache[T]) read(ctx context.Context, names []string, into map[string]T) error {
	for chunk := range slices.Chunk(names, cacheReads) {
		reads := make([]*future[*T], len(chunk))
		for i, name := range chunk {
			reads[i] = start(func() (*T, error) {
				entry, exists, err := c.source.read(ctx, name)
				if !exists {
					return nil, err
				}
				return &entry, err
			})
		}
		for i, read := range reads {
			if <-read.done; read.err != nil {
				return read.err
			} else if read.value != nil {
				into[chunk[i]] = *read.value
			}
		}
	}
	return nil
}

func (c *Cache[T]) notifyLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}
