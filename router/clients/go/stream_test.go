package wardlock_test

// These tests use a scripted gateway, for calls with several answers.

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
	"github.com/coder/websocket"
)

var everything = wardlock.Query{Prefixes: []string{""}}

func (c call) since() string { return must(url.Parse(c.Path)).Query().Get("since") }

// part returns an answer of a snapshot with one value, and with further fields if there are any.
func part(path string, fields ...string) string {
	lists := fmt.Sprintf(`"paths":[%q],"versions":[1],"sizes":[0],"contentTypes":["text/plain"]`, path)
	return "{" + strings.Join(append(fields, lists), ",") + "}"
}

func hasPaths(t *testing.T, values map[string]wardlock.Value, want ...string) {
	t.Helper()
	if got := slices.Sorted(maps.Keys(values)); !slices.Equal(got, want) {
		t.Fatalf("got the paths %q, want %q", got, want)
	}
}

// scripted returns a client whose calls stay open, and the channels that get them and the ids that are given up.
func scripted(t *testing.T) (*wardlock.Client, <-chan call, <-chan uint64) {
	calls, abandoned := make(chan call, 16), make(chan uint64, 16)
	server := gatewayWithAbandons(t, func(id uint64) { abandoned <- id }, func(c call) (int, string) {
		calls <- c
		return staysOpen, ""
	})
	return dial(t, wardlock.Dialer{}, server), calls, abandoned
}

// answering returns the result of open, and the call that it has made, which gets a first answer.
func answering[T any](t *testing.T, calls <-chan call, first string, open func() (T, error)) (T, call) {
	t.Helper()
	opened := make(chan T)
	go func() { opened <- must(open()) }()
	c := receive(t, calls)
	c.more(first)
	return receive(t, opened), c
}

func TestASlowWatcherGivesUpItsCallAndMissesNothing(t *testing.T) {
	t.Parallel()
	const count = 40
	value := strings.Repeat("x", 256<<10)
	page := func(id uint64, version int) []byte {
		event := fmt.Sprintf(`{"kind":"config","event":"put","version":%d,"value":[0,%d]}`, version, len(value))
		body := fmt.Sprintf(`{"events":[%s],"next":"%d"}`, event, version)
		return fmt.Appendf(nil, `[{"id":%d,"status":200,"more":true,"attached":%d,"body":%s}]%c%s`, id, len(value), body, 0, value)
	}
	var resumedAt atomic.Int64
	abandoned, stalled := make(chan uint64, count), make(chan struct{})
	client := dial(t, wardlock.Dialer{}, gatewayWithAbandons(t, func(id uint64) { abandoned <- id }, func(c call) (int, string) {
		since, _ := strconv.Atoi(c.since())
		resumedAt.CompareAndSwap(0, int64(since))
		for version := since + 1; version <= count; version++ {
			c.conn.Write(ctx, websocket.MessageBinary, page(c.ID, version))
			<-stalled
		}
		return staysOpen, ""
	}))
	watcher := must(client.Watch(ctx, wardlock.Query{Prefixes: []string{""}, Since: "0"}))
	for version := uint64(1); version <= count; version++ {
		if got := must(watcher.Next(within(t, time.Minute))).Value.Version; got != version {
			t.Fatalf("got version %d, want %d", got, version)
		}
		if version == 1 {
			close(stalled)
			receive(t, abandoned)
			is(t, client.Call(ctx, "GET", "/livez", nil, nil))
		}
	}
	if kept := resumedAt.Load(); kept == 0 || kept > count/2 {
		t.Fatalf("the watcher has continued after %d pages", kept)
	}
}

func TestAWatcherThatIsClosedOrNotReadGivesUpItsCall(t *testing.T) {
	t.Parallel()
	client, calls, abandoned := scripted(t)
	open := func() (*wardlock.Watcher, error) { return client.Watch(ctx, everything) }
	unread, unreadCall := answering(t, calls, `{"next":"1"}`, open)
	closed, closedCall := answering(t, calls, `{"next":"1"}`, open)
	is(t, errorOf(unread.Next(within(t, time.Millisecond))), wardlock.ErrUnavailable)
	closed.Close()
	is(t, errorOf(closed.Next(ctx)), wardlock.ErrClosed)
	if receive(t, abandoned) != closedCall.ID || receive(t, abandoned) != unreadCall.ID {
		t.Fatal("the calls were given up in the wrong order")
	}
	page := `{"events":[{"kind":"config","event":"put","version":3,"size":20000}],"next":"2"}`
	event, again := answering(t, calls, page, func() (wardlock.Event, error) { return unread.Next(ctx) })
	if again.since() != "1" || !event.Value.Forgotten {
		t.Fatalf("%s has led to %+v", again.Path, event)
	}
}

func TestASilentWatchIsMadeAgainOnAnotherSocket(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("waits for 25 s")
	}
	client, calls, _ := scripted(t)
	watcher, first := answering(t, calls, `{"next":"1"}`, func() (*wardlock.Watcher, error) { return client.Watch(ctx, everything) })
	_, second := answering(t, calls, `{"events":[{}],"next":"2"}`, func() (wardlock.Event, error) { return watcher.Next(ctx) })
	if second.conn == first.conn || second.since() != "1" {
		t.Fatalf("the second call is %s, or is on the same socket", second.Path)
	}
}

func TestACacheDropsAnUpdateThatIsCutOff(t *testing.T) {
	t.Parallel()
	client, calls, _ := scripted(t)
	open := func() (*wardlock.Cache[wardlock.Value], error) { return client.CacheValues(ctx, "") }
	cache, first := answering(t, calls, part("old", `"token":"1","replace":true,"completeAfterMs":0`), open)
	changed := cache.Changed()
	first.more(`{"paths":[],"token":"2"}`, part("half"))
	first.conn.Close(1001, "")
	second := receive(t, calls)
	select {
	case <-changed:
		t.Fatal("an empty update or a part has woken the reader")
	default:
	}
	if hasPaths(t, cache.Snapshot(), "old"); second.since() != "2" {
		t.Fatalf("the cache continues with %s", second.Path)
	}
	second.more(part("a"), part("b", `"deleted":["old"],"token":"3","completeAfterMs":3600000`))
	receive(t, changed)
	if hasPaths(t, cache.Snapshot(), "a", "b"); cache.Age() < 0 {
		t.Fatalf("the age is %v", cache.Age())
	}
}

func TestACacheStartsOverWhenItsRightsMayHaveChanged(t *testing.T) {
	t.Parallel()
	for _, status := range []int{401, 403} {
		for _, isFirstAnswer := range []bool{false, true} {
			var loads atomic.Int32
			client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
				switch {
				case c.since() != "":
				case loads.Add(1) > 1:
					c.more(part("new", `"token":"2","replace":true`))
					return staysOpen, ""
				case isFirstAnswer:
					return 200, part("old", `"token":"1","replace":true`)
				default:
					c.more(part("old", `"token":"1","replace":true`))
				}
				return status, `{"code":"refused"}`
			}))
			cache := must(client.CacheValues(ctx, ""))
			await(t, cache, "new", wardlock.Value{Path: "new", Data: []byte{}, ContentType: "text/plain", Version: 1})
			hasPaths(t, cache.Snapshot(), "new")
		}
	}
}

func TestASnapshotThatFailsHalfwayStartsAgain(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		attempt := attempts.Add(1)
		c.more(part(fmt.Sprint("first-", attempt)))
		switch attempt {
		case 1:
			return breaks, ""
		case 2:
			return 503, `{"code":"overloaded"}`
		}
		return 200, part("last", `"token":"1"`)
	}))
	hasPaths(t, must(client.Snapshot(ctx, "")).Values, "first-3", "last")
	is(t, client.Call(ctx, "GET", "/config:snapshot", nil, nil), wardlock.ErrInvalid)
}
