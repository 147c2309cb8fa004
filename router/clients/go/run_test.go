package wardlock_test

import (
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/internal/relay"
	"example.invalid/wardlock/router/clients/go/wardlocktest"
)

func TestAGuardKeepsTheCallersValuesAndOutlivesItsContext(t *testing.T) {
	t.Parallel()
	type key struct{}
	client := connect(t, wardlock.Dialer{})
	outer := must(client.Lock(context.WithValue(ctx, key{}, "trace"), t.Name()))
	inner := must(client.Lock(outer.Context(), t.Name()+"/inner"))
	is(t, outer.Unlock())
	is(t, context.Cause(inner.Context()))
	is(t, client.Do(inner.Context(), t.Name(), func(ctx context.Context, _ *wardlock.Lock) error {
		if got := ctx.Value(key{}); got != "trace" {
			t.Errorf("got the value %v", got)
		}
		client.Close()
		return nil
	}), wardlock.ErrLost, wardlock.ErrClosed)
}

func TestDoReleasesHoweverTheWorkEnds(t *testing.T) {
	t.Parallel()
	client := connect(t, wardlock.Dialer{})
	for _, end := range []func(){func() {}, func() { panic("test") }, runtime.Goexit} {
		done := make(chan any)
		go func() {
			defer func() { done <- recover() }()
			if err := client.Do(ctx, t.Name(), func(context.Context, *wardlock.Lock) error { end(); return io.EOF }); err != io.EOF {
				t.Errorf("got the error %v", err)
			}
		}()
		receive(t, done)
		is(t, must(client.TryLock(ctx, t.Name())).Unlock())
	}
	is(t, client.Do(ctx, t.Name(), func(ctx context.Context, lock *wardlock.Lock) error {
		wardlocktest.Lose(t, lock)
		return ctx.Err()
	}), wardlock.ErrLost, context.Canceled)
}

func TestDoHoldsTheLockUntilCancelledWorkHasEnded(t *testing.T) {
	t.Parallel()
	network := relay.New(t, server.URL)
	caller, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	var ended time.Time
	is(t, connect(t, wardlock.Dialer{}, network.URL).Do(caller, t.Name(), func(work context.Context, _ *wardlock.Lock) error {
		if _, ok := work.Deadline(); !ok {
			t.Error("the work does not have the caller's deadline")
		}
		done := work.Done()
		cancel()
		receive(t, done)
		is(t, errorOf(client.TryLock(ctx, t.Name())), wardlock.ErrHeld)
		network.HoldRequests.Store(true)
		ended = time.Now()
		return work.Err()
	}), context.Canceled)
	if waited := time.Since(ended); waited > 20*time.Second {
		t.Errorf("Do has waited %v for a silent gateway", waited)
	}
	network.HoldRequests.Store(false)
	awaitNoLocks(t)
}

func TestLeadCampaignsAgainAfterEachLoss(t *testing.T) {
	t.Parallel()
	client, terms := connect(t, wardlock.Dialer{}), 0
	is(t, client.Lead(ctx, t.Name(), "a", func(ctx context.Context, leadership *wardlock.Leadership) error {
		switch terms++; terms {
		case 1:
			wardlocktest.Lose(t, leadership)
			is(t, context.Cause(ctx), wardlock.ErrLost)
			return nil
		case 2: // a loss that only the resignation reveals
			var state struct{ SessionID string }
			is(t, client.Call(ctx, "GET", "/leader/"+t.Name(), nil, &state))
			is(t, client.Call(ctx, "DELETE", "/sessions/"+state.SessionID, nil, nil))
			return errors.New("fenced")
		}
		return io.EOF
	}), io.EOF)
	is(t, errorOf(client.Leader(ctx, t.Name())), wardlock.ErrNoLeader)

	session := must(client.NewSession(ctx, wardlock.SessionOptions{}))
	closing := func(c io.Closer) func(context.Context, *wardlock.Leadership) error {
		return func(context.Context, *wardlock.Leadership) error { return c.Close() }
	}
	is(t, client.Lead(ctx, "", "a", nil), wardlock.Code("invalid-name"))
	is(t, client.Lead(ctx, t.Name(), "a", closing(session), wardlock.WithSession(session)), wardlock.ErrLost)
	is(t, client.Lead(ctx, t.Name(), "a", closing(client)), wardlock.ErrClosed)
}

func TestLeadOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	var hasGivenUp atomic.Bool
	onEvent := func(e wardlock.ClientEvent) { hasGivenUp.CompareAndSwap(false, e.Type == wardlock.EventWaited) }
	client := dial(t, wardlock.Dialer{OnEvent: onEvent}, gateway(t, func(call) (int, string) {
		if hasGivenUp.Load() {
			return 200, "{}"
		}
		return 503, `{"code":"unavailable"}`
	}))
	is(t, client.Lead(ctx, "a", "a", func(context.Context, *wardlock.Leadership) error { return io.EOF }), io.EOF)
}

func TestLoseEndsOneGuardInTheCluster(t *testing.T) {
	t.Parallel()
	client, shared := connect(t, wardlock.Dialer{}), wardlock.WithMode(wardlock.Shared)
	other := must(client.Lock(ctx, t.Name(), shared))
	for _, guard := range []wardlocktest.Guard{
		must(client.Lock(ctx, t.Name(), shared)),
		must(client.LockAll(ctx, []wardlock.Member{{Name: t.Name() + "2"}, {Name: t.Name() + "1"}})),
		must(client.Register(ctx, wardlock.Instance{Service: t.Name(), ID: "1", Address: "web", Port: 80})),
	} {
		if wardlocktest.Lose(t, guard); guard.State() != wardlock.Lost {
			t.Errorf("the %T is %v", guard, guard.State())
		}
	}
	if len(must(client.Holders(ctx, t.Name()))) != 1 || len(must(client.Instances(ctx, t.Name()))) != 0 {
		t.Error("the cluster still has a lost guard")
	}
	is(t, other.Unlock())
	awaitNoLocks(t)
}

func TestAHookSeesEveryKindOfEventEvenIfItPanics(t *testing.T) {
	t.Parallel()
	var seen sync.Map
	network := relay.New(t, server.URL)
	client := connect(t, wardlock.Dialer{TTL: 6 * time.Second, OnEvent: func(e wardlock.ClientEvent) {
		e.Duration, e.Reason = min(e.Duration, 1), e.Reason[:min(len(e.Reason), len("no keep-alive"))]
		seen.Store(e, true)
		panic("test")
	}}, network.URL)
	must(client.Lock(ctx, t.Name()))
	is(t, errorOf(client.TryLock(ctx, t.Name())), wardlock.ErrHeld)
	network.HoldRequests.Store(true)
	for _, want := range []wardlock.ClientEvent{
		{Type: wardlock.EventConnected, Address: network.URL},
		{Type: wardlock.EventWaited, Name: t.Name(), Duration: 1, Acquired: true},
		{Type: wardlock.EventWaited, Name: t.Name(), Duration: 1},
		{Type: wardlock.EventRetry, Code: wardlock.ErrUnavailable},
		{Type: wardlock.EventJeopardy, Name: t.Name()},
		{Type: wardlock.EventLost, Name: t.Name(), Reason: "no keep-alive"},
	} {
		eventually(t, "the hook sees "+string(want.Type), func() bool { _, ok := seen.Load(want); return ok })
	}
}

func TestAHookSeesTheContextOfTheAcquireAndTheTimeHeld(t *testing.T) {
	t.Parallel()
	type spanKey struct{}
	const held = 50 * time.Millisecond
	seen := make(chan wardlock.ClientEvent, 2)
	client := connect(t, wardlock.Dialer{OnEventContext: func(ctx context.Context, e wardlock.ClientEvent) {
		if ctx.Value(spanKey{}) == "span" && ctx.Err() == nil {
			seen <- e
		}
	}})
	lock := must(client.Lock(context.WithValue(ctx, spanKey{}, "span"), t.Name()))
	time.Sleep(held)
	is(t, errors.Join(lock.Unlock(), lock.Unlock()))
	waited, released := receive(t, seen), receive(t, seen)
	if waited.Type != wardlock.EventWaited || released.Type != wardlock.EventReleased || released.Duration < held {
		t.Errorf("the hook has seen %+v and %+v", waited, released)
	}
}

func TestAHookMayBlockAndUseTheClient(t *testing.T) {
	t.Parallel()
	handOver, result := make(chan *wardlock.Client), make(chan error)
	first := sync.OnceFunc(func() {
		client := <-handOver
		result <- errors.Join(must(client.Lock(ctx, t.Name())).Unlock(), client.Close())
	})
	client := connect(t, wardlock.Dialer{OnEvent: func(wardlock.ClientEvent) { first() }})
	expired := within(t, 0)
	for range 5000 { // more events than the queue takes
		is(t, errorOf(client.Lock(expired, t.Name())), context.DeadlineExceeded)
	}
	wardlocktest.Lose(t, must(client.Lock(ctx, t.Name())))
	handOver <- client
	is(t, receive(t, result))
}

func TestASetThatWaitsInASessionLeavesItsOtherNamesFree(t *testing.T) {
	t.Parallel()
	client := connect(t, wardlock.Dialer{})
	session := wardlock.WithSession(must(client.NewSession(ctx, wardlock.SessionOptions{})))
	first, second := t.Name()+"/a", t.Name()+"/b"
	held := must(client.Lock(ctx, second, session))
	done := make(chan error)
	go func() {
		_, err := client.LockAll(ctx, []wardlock.Member{{Name: first}, {Name: second}}, session)
		done <- err
	}()
	for range 20 {
		is(t, must(client.TryLock(ctx, first, session)).Unlock())
	}
	is(t, held.Unlock())
	is(t, <-done)
}

func TestARunAndASkipAreDifferentEvents(t *testing.T) {
	t.Parallel()
	events := make(chan wardlock.ClientEvent, 2)
	client := connect(t, wardlock.Dialer{OnEvent: func(event wardlock.ClientEvent) {
		if event.Type == wardlock.EventRan || event.Type == wardlock.EventSkipped {
			events <- event
		}
	}})
	for range 2 {
		client.Once(ctx, t.Name(), time.Minute, func(context.Context, *wardlock.Lock) error { return io.EOF })
	}
	if first, second := receive(t, events), receive(t, events); first.Outcome != "failed" || second.Type != wardlock.EventSkipped {
		t.Errorf("got %v and %v", first, second)
	}
}

func TestWorkThatEndsDuringCloseIsRecordedByItsResult(t *testing.T) {
	t.Parallel()
	for want, result := range map[string]error{"succeeded": nil, "lost": context.Canceled} {
		client, name := connect(t, wardlock.Dialer{}), t.Name()+"/"+want
		ran, err := client.Once(ctx, name, time.Minute, func(context.Context, *wardlock.Lock) error {
			client.Close()
			return result
		})
		is(t, err, wardlock.ErrLost)
		var job struct{ Outcome string }
		is(t, connect(t, wardlock.Dialer{}).Call(ctx, "GET", "/jobs/"+name, nil, &job))
		if !ran || job.Outcome != want {
			t.Errorf("got %v and %q, want %q", ran, job.Outcome, want)
		}
	}
}
