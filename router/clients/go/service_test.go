package wardlock_test

import (
	"fmt"
	"log/slog"
	"net/url"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/internal/relay"
)

func web(t *testing.T, port int) wardlock.Instance {
	return wardlock.Instance{Service: t.Name(), ID: "1", Address: "web", Port: port, Metadata: map[string]string{"zone": "a"}}
}

type listing struct {
	wardlock.Instance
	SessionID string
}

// listed returns the instance that web describes, or zeros.
func listed(t *testing.T) (l listing) {
	client.Call(ctx, "GET", "/services/"+t.Name()+"/instances/1", nil, &l)
	return l
}

// awaitLine skips the log's lines up to one with this text.
func awaitLine(t *testing.T, log lines, text string) {
	t.Helper()
	for !strings.Contains(receive(t, log), text) {
	}
}

func TestARegistrationOutlastsAnOutageWithItsLatestHealth(t *testing.T) {
	t.Parallel()
	var losses atomic.Int32
	network, log := relay.New(t, server.URL), make(lines, 1000)
	owner := connect(t, wardlock.Dialer{TTL: 3 * time.Second, Logger: slog.New(slog.NewTextHandler(log, nil)), OnEvent: func(e wardlock.ClientEvent) {
		if e.Type == wardlock.EventLost {
			losses.Add(1)
		}
	}}, network.URL)
	registration := must(owner.Register(ctx, web(t, 80)))
	network.HoldRequests.Store(true)
	awaitLine(t, log, "registering it again")
	is(t, registration.SetHealth(ctx, wardlock.Warning))
	is(t, registration.SetHealth(ctx, "fine"), wardlock.Code("invalid-field"))
	eventually(t, "the instance has expired", func() bool { return listed(t).ID == "" })
	changed := registration.Changed()
	if registration.State() != wardlock.Jeopardy || registration.Context().Err() != nil {
		t.Fatalf("during the outage the state is %v", registration.State())
	}
	network.HoldRequests.Store(false)
	receive(t, changed)
	awaitLine(t, log, "registered again")
	if got := listed(t); got.Health != wardlock.Warning || got.Metadata["zone"] != "a" || losses.Load() > 0 {
		t.Fatalf("after %d losses the instance is %+v", losses.Load(), got)
	}
	ended := registration.Context().Done()
	is(t, owner.Close())
	receive(t, ended)
	is(t, registration.Deregister(), wardlock.ErrLost, wardlock.ErrClosed)
}

// scriptedService answers the calls of a registration. The script gets those on the instance.
func scriptedService(t *testing.T, dialer wardlock.Dialer, sessionsEnd *atomic.Bool, script func(call) (int, string)) *wardlock.Client {
	return dial(t, dialer, gateway(t, func(c call) (int, string) {
		switch {
		case strings.HasPrefix(c.Path, "/watch"):
			return 200, `{"events":[],"next":"now"}`
		case !strings.HasPrefix(c.Path, "/sessions"):
			return script(c)
		case sessionsEnd.Load():
			return 404, `{"code":"unknown-session"}`
		}
		return 200, `{"sessionId":"s"}`
	}))
}

func TestAHealthThatFailsIsSentAgain(t *testing.T) {
	t.Parallel()
	var puts atomic.Int32
	delivered := make(chan string, 1)
	owner := scriptedService(t, wardlock.Dialer{}, new(atomic.Bool), func(c call) (int, string) {
		if c.Method == "PUT" {
			switch puts.Add(1) {
			case 2, 3:
				return 503, `{"code":"disk-full"}`
			case 4:
				delivered <- string(c.Body)
			}
		}
		return 200, `{"sessionId":"s"}`
	})
	is(t, must(owner.Register(ctx, web(t, 80))).SetHealth(ctx, wardlock.Critical), wardlock.Code("disk-full"))
	if body := receive(t, delivered); !strings.Contains(body, `"health":"critical"`) {
		t.Fatal(body)
	}
}

func TestDeregisteringWithoutASessionStillRemovesTheInstance(t *testing.T) {
	t.Parallel()
	var sessionsEnd atomic.Bool
	calls, log := make(chan string, 100), make(lines, 1000)
	dialer := wardlock.Dialer{TTL: 3 * time.Second, Logger: slog.New(slog.NewTextHandler(log, nil))}
	owner := scriptedService(t, dialer, &sessionsEnd, func(c call) (int, string) {
		if c.Method != "GET" {
			calls <- c.Method + " " + c.Path
		}
		return 200, `{"sessionId":"s"}`
	})
	registration := must(owner.Register(ctx, web(t, 80)))
	receive(t, calls)
	sessionsEnd.Store(true)
	awaitLine(t, log, "registering it again")
	is(t, registration.Deregister())
	is(t, registration.Err(), wardlock.ErrReleased)
	if got := receive(t, calls); got != "DELETE /services/"+t.Name()+"/instances/1?sessionId=s" {
		t.Fatal(got)
	}
}

func TestALostSessionEndsOnlyAfterItsInstanceIsRegisteredAgain(t *testing.T) {
	t.Parallel()
	var sessions atomic.Int32
	changes := make(chan string, 100)
	owner := dial(t, wardlock.Dialer{TTL: 3 * time.Second}, gateway(t, func(c call) (int, string) {
		switch {
		case c.Path == "/sessions":
			return 200, fmt.Sprintf(`{"sessionId":"%d"}`, sessions.Add(1))
		case c.Path == "/sessions/1/keepalive":
			return 503, `{"code":"unavailable"}`
		case c.Method == "PUT", c.Path == "/sessions/1":
			changes <- c.Method
		}
		return 200, `{"sessionId":"1"}`
	}))
	must(owner.Register(ctx, web(t, 80)))
	if got := [3]string{receive(t, changes), receive(t, changes), receive(t, changes)}; got != [3]string{"PUT", "PUT", "DELETE"} {
		t.Fatalf("the changes are %v", got)
	}
}

func TestADeniedRegistrationEnds(t *testing.T) {
	t.Parallel()
	var sessionsEnd, isDenied atomic.Bool
	owner := scriptedService(t, wardlock.Dialer{TTL: 3 * time.Second}, &sessionsEnd, func(call) (int, string) {
		if isDenied.Load() {
			return 403, `{"code":"access-denied"}`
		}
		return 200, "{}"
	})
	registration := must(owner.Register(ctx, web(t, 80)))
	isDenied.Store(true)
	sessionsEnd.Store(true)
	eventually(t, "the session is lost", func() bool { return registration.State() == wardlock.Jeopardy })
	sessionsEnd.Store(false)
	eventually(t, "the registration has ended", func() bool { return registration.State() == wardlock.Lost })
	is(t, registration.Err(), wardlock.ErrLost, wardlock.ErrAccessDenied)
}

func TestALaterRegistrationSupersedesAnEarlierOne(t *testing.T) {
	t.Parallel()
	owner := connect(t, wardlock.Dialer{})
	earlier := must(owner.Register(ctx, web(t, 80)))
	is(t, errorOf(owner.Register(ctx, web(t, 0))), wardlock.Code("invalid-field"))
	is(t, earlier.SetHealth(ctx, wardlock.Warning))
	later := must(owner.Register(ctx, web(t, 81)))
	is(t, earlier.SetHealth(ctx, wardlock.Critical), wardlock.ErrLost)
	is(t, earlier.Deregister(), wardlock.ErrLost)
	if got := listed(t); got.Port != 81 {
		t.Fatalf("the instance is %+v", got)
	}
	is(t, later.Deregister())
}

func TestARegistrationWaitsWhileAnotherClientHasItsID(t *testing.T) {
	t.Parallel()
	log := make(lines, 1000)
	owner := connect(t, wardlock.Dialer{TTL: 3 * time.Second, Logger: slog.New(slog.NewTextHandler(log, nil))})
	first := must(owner.Register(ctx, web(t, 80)))
	for _, disturb := range []func(session string) error{
		func(string) error { return first.SetHealth(ctx, wardlock.Warning) },
		func(session string) error { return client.Call(ctx, "DELETE", "/sessions/"+session, nil, nil) },
	} {
		session := listed(t).SessionID
		second := must(client.Register(ctx, web(t, 81)))
		is(t, disturb(session))
		awaitLine(t, log, "another client has registered the id")
		is(t, second.Deregister())
		awaitLine(t, log, "is registered again")
		if got := listed(t); got.Port != 80 || got.Health != wardlock.Warning {
			t.Fatalf("the instance is %+v", got)
		}
	}
}

// await waits for a state of a cache, by its notifications alone.
func await[T any](t *testing.T, cache *wardlock.Cache[T], name string, want T) {
	t.Helper()
	for {
		changed := cache.Changed()
		if got, _ := cache.Get(name); reflect.DeepEqual(got, want) {
			return
		}
		receive(t, changed)
	}
}

func TestAChangeCostsAServiceCacheAboutItsOwnSize(t *testing.T) {
	t.Parallel()
	owner, network := connect(t, wardlock.Dialer{}), relay.New(t, server.URL)
	cache := must(connect(t, wardlock.Dialer{}, network.URL).CacheServices(ctx, t.Name()))
	register := func(id int, zone string) *wardlock.Registration {
		instance := web(t, 80)
		instance.ID, instance.Metadata["zone"] = fmt.Sprint("web/", id), zone
		return must(owner.Register(ctx, instance))
	}
	catchUp := func() { await(t, cache, t.Name(), must(client.Instances(ctx, t.Name()))) }
	concurrently(t, 100, func(id int) error { register(id, "a"); return nil })()
	catchUp()
	// A read can overtake the events of those registrations. They have all arrived once a later event has.
	register(101, "a")
	catchUp()

	before := network.ResponseBytes.Load()
	added := register(100, "a")
	catchUp()
	is(t, added.SetHealth(ctx, wardlock.Critical))
	catchUp()
	register(7, "b")
	catchUp()
	is(t, added.Deregister())
	catchUp()
	if cost := network.ResponseBytes.Load() - before; cost > 10_000 {
		t.Errorf("four changes have cost %d bytes", cost)
	}
}

func TestAServiceCacheIgnoresEventsThatItsReadsInclude(t *testing.T) {
	t.Parallel()
	event := func(kind, id string, revision int) string {
		return fmt.Sprintf(`{"kind":"service","name":"s","event":%q,"instanceId":%q,"revision":%d,"health":"warning"}`, kind, id, revision)
	}
	events := []string{
		event("registered", "a", 1), event("health", "a", 2), event("deregistered", "a", 3), event("registered", "gone", 4),
		event("health", "gone", 5), event("health", "b", 11),
	}
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		switch path, _, _ := strings.Cut(c.Path, "?"); {
		case path == "/services":
			return 200, `{"services":[{"service":"s"}],"next":null,"token":"old"}`
		case path == "/services/s":
			return 200, `{"instances":[{"instanceId":"a","revision":9},{"instanceId":"b","revision":10}],"next":null,"token":"new"}`
		case path == "/services/s/instances/gone":
			return 404, `{"code":"no-such-instance"}`
		case strings.Contains(c.Path, "since=old"):
			return 200, `{"events":[` + strings.Join(events, ",") + `],"next":"new"}`
		}
		return staysOpen, ""
	}))
	instance := func(id string, health wardlock.Health) wardlock.Instance {
		return wardlock.Instance{Service: "s", ID: id, Weight: 1, Health: health, Tags: []string{}, Metadata: map[string]string{}}
	}
	want := []wardlock.Instance{instance("a", wardlock.Passing), instance("b", wardlock.Warning)}
	await(t, must(client.CacheServices(ctx, "")), "s", want)
}

func TestALockCacheReadsNeitherALongQueueNorAfterARelease(t *testing.T) {
	t.Parallel()
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		u := must(url.Parse(c.Path))
		switch query := u.Query(); {
		case query.Get("since") == "1":
			return 200, `{"events":[{"name":"shared","event":"ended","fencingToken":1},{"name":"queued","event":"granted"}],"next":"2"}`
		case u.Path == "/locks" && query.Get("prefix") == "queued":
			return 200, `{"locks":[{"lockName":"queued","holderCount":1,"holders":[{"fencingToken":4}]}]}`
		case u.Path == "/locks":
			return 200, `{"next":null,"token":"1","locks":[
				{"lockName":"queued","holderCount":1,"holders":[{"fencingToken":3}],"queueLength":500},
				{"lockName":"shared","holderCount":2,"holders":[{"fencingToken":1},{"fencingToken":2}]}]}`
		case u.Path != "/watch":
			t.Errorf("the cache reads %s", c.Path)
		}
		return staysOpen, ""
	}))
	cache := must(client.CacheLocks(ctx, ""))
	await(t, cache, "queued", []wardlock.Holder{{Token: 4}})
	await(t, cache, "shared", []wardlock.Holder{{Token: 2}})
}
