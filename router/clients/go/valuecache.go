package wardlock

import (
	"context"
	"net/url"
	"strings"
)

// CacheValues returns a cache of the configuration values under a prefix, by path. It shows all changes of a
// transaction or none, so read values that belong together with one [Cache.Snapshot]. The context limits only the first
// load.
func (c *Client) CacheValues(ctx context.Context, prefix string) (*Cache[Value], error) {
	query := url.Values{"prefix": {prefix}, "follow": {"true"}}
	return newCache(ctx, c, Value.clone, func(owner context.Context) source[Value] {
		return valueSource{c.snapshotFeed(owner, query)}
	})
}

// A valueSource passes on the updates that the gateway has prepared.
type valueSource struct{ feed *feed }

func (s valueSource) next(ctx context.Context, _ entries[Value]) (update[Value], error) {
	state, err := readState(ctx, s.feed)
	changed := make(entries[Value], len(state.values))
	if state.replaces {
		// A load keeps at most its own size in memory.
		loaded := make([]entry[Value], len(state.values))
		for i, value := range state.values {
			loaded[i].value, changed[value.Path] = value, &loaded[i]
		}
	} else {
		// Updates are copied, because each could keep an answer alive.
		for _, value := range state.values {
			value.Path, value.ContentType = strings.Clone(value.Path), strings.Clone(value.ContentType)
			changed[value.Path] = &entry[Value]{value: value.clone()}
		}
	}
	return update[Value]{changed: changed, removed: state.deleted, replaces: state.replaces, completeAt: state.completeAt}, err
}
