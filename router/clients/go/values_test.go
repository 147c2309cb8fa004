package wardlock_test

import (
	"bytes"
	"fmt"
	"testing"

	wardlock "example.invalid/wardlock/router/clients/go"
)

func TestAPutKeepsTheTypeUnlessItNamesOne(t *testing.T) {
	t.Parallel()
	hasType := func(want string) {
		t.Helper()
		if got := must(client.Get(ctx, t.Name())).ContentType; got != want {
			t.Fatalf("the type is %q, want %q", got, want)
		}
	}
	must(client.Put(ctx, t.Name(), []byte{0xff}))
	hasType("application/octet-stream")
	must(client.Put(ctx, t.Name(), []byte("1"), wardlock.WithContentType("application/json")))
	must(client.Put(ctx, t.Name(), []byte("2")))
	hasType("application/json")
	must(client.Commit(ctx, wardlock.Txn{Then: []wardlock.Op{wardlock.OpPut(t.Name(), []byte("3"))}}))
	hasType("application/json")
	must(client.Put(ctx, t.Name(), []byte("4"), wardlock.WithContentType("text/csv")))
	hasType("text/csv")
}

func TestACallerCannotChangeACache(t *testing.T) {
	t.Parallel()
	owner, name := connect(t, wardlock.Dialer{}), t.Name()
	must(owner.Put(ctx, name, []byte("a")))
	lock := must(owner.Lock(ctx, name, wardlock.WithMetadata(map[string]string{"zone": "a"})))
	defer lock.Unlock()
	instance := web(t, 80)
	instance.Tags = []string{"a"}
	must(owner.Register(ctx, instance))

	isUnchanged(t, must(owner.CacheValues(ctx, name)), func(value wardlock.Value) { value.Data[0]++ })
	isUnchanged(t, must(owner.CacheLocks(ctx, name)), func(holders []wardlock.Holder) {
		holders[0].Token++
		holders[0].Metadata["zone"] += "+"
	})
	isUnchanged(t, must(owner.CacheServices(ctx, name)), func(instances []wardlock.Instance) {
		instances[0].Port++
		instances[0].Tags[0] += "+"
		instances[0].Metadata["zone"] += "+"
	})
}

// isUnchanged checks that a change to what a cache has returned does not reach the cache.
func isUnchanged[T any](t *testing.T, cache *wardlock.Cache[T], change func(T)) {
	t.Helper()
	before := fmt.Sprint(cache.Snapshot())
	entry, _ := cache.Get(t.Name())
	change(entry)
	change(cache.Snapshot()[t.Name()])
	if after := fmt.Sprint(cache.Snapshot()); after != before {
		t.Errorf("%s has become %s", before, after)
	}
}

func TestASnapshotAndACacheTakeManyParts(t *testing.T) {
	if testing.Short() {
		t.Skip("stores 20 MB")
	}
	const count, batch = 2000, 100
	data, prefix := bytes.Repeat([]byte("x"), 10_000), "{"+t.Name()+"}"
	for first := 0; first < count; first += batch {
		var txn wardlock.Txn
		for i := range batch {
			txn.Then = append(txn.Then, wardlock.OpPut(fmt.Sprint(prefix, first+i), data))
		}
		must(client.Commit(ctx, txn))
	}
	cache := must(client.CacheValues(ctx, prefix))
	defer cache.Close()
	for _, values := range []map[string]wardlock.Value{must(client.Snapshot(ctx, prefix)).Values, cache.Snapshot()} {
		if len(values) != count || !bytes.Equal(values[prefix+"1999"].Data, data) {
			t.Errorf("got %d values, or one that has changed", len(values))
		}
	}
	if paths := must(client.Paths(ctx, prefix)); len(paths) != count {
		t.Errorf("got %d paths", len(paths))
	}
}
