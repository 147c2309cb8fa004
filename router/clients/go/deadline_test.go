package wardlock_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/internal/relay"
)

func TestABusyLockIsAwaitedUntilTheDeadline(t *testing.T) {
	t.Parallel()
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		var body struct{ Wait float64 }
		if json.Unmarshal(c.Body, &body); c.Path != "/locks/a/acquire" {
			return 200, "{}"
		}
		time.Sleep(time.Duration(body.Wait * float64(time.Second)))
		return 409, `{"code":"wait-timeout"}`
	}))
	limited := within(t, 5*time.Second)
	is(t, errorOf(client.Lock(limited, "a")), wardlock.ErrWaitTimeout, context.DeadlineExceeded)
	is(t, limited.Err(), context.DeadlineExceeded)
}

func TestUnlockAndOnceKeepToTheDeadline(t *testing.T) {
	t.Parallel()
	network := relay.New(t, server.URL)
	client := connect(t, wardlock.Dialer{TTL: time.Minute}, network.URL)
	limited := within(t, 3*time.Second)
	lock := must(client.Lock(limited, t.Name()+"/lock"))
	must(client.Once(limited, t.Name()+"/job", time.Hour, func(context.Context, *wardlock.Lock) error {
		network.HoldRequests.Store(true)
		return nil
	}))
	is(t, lock.Unlock())
	if deadline, _ := limited.Deadline(); time.Since(deadline) > 1500*time.Millisecond {
		t.Errorf("the calls have returned %v late", time.Since(deadline))
	}
	network.HoldRequests.Store(false)
	awaitNoLocks(t)
}

func TestAConversionInAnOutageIsNoBusyLock(t *testing.T) {
	t.Parallel()
	network := relay.New(t, server.URL)
	lock := must(connect(t, wardlock.Dialer{}, network.URL).Lock(ctx, t.Name(), wardlock.WithMode(wardlock.Shared)))
	network.HoldResponses.Store(true)
	is(t, lock.Convert(within(t, time.Second), wardlock.Exclusive), wardlock.ErrOutcomeUnknown, context.DeadlineExceeded)
	network.HoldResponses.Store(false)
}

func TestAnOverloadedChangeIsNotRetriedNearItsDeadline(t *testing.T) {
	t.Parallel()
	client := dial(t, wardlock.Dialer{}, gateway(t, func(call) (int, string) { return 503, `{"code":"overloaded"}` }))
	limited := within(t, 4*time.Second)
	is(t, errorOf(client.Put(limited, "a", nil)), wardlock.ErrUnavailable, wardlock.Code("overloaded"))
	is(t, limited.Err())
}

func TestWorkThatAsksForItsOwnLockFailsAtOnce(t *testing.T) {
	t.Parallel()
	type options = []wardlock.Option
	shared, inHierarchy := wardlock.WithMode(wardlock.Shared), wardlock.Hierarchy()
	for name, test := range map[string]struct {
		held, asked options
		below       string
		fails       bool
	}{
		"exclusive":     {fails: true},
		"upgrade":       {held: options{shared}, fails: true},
		"shared":        {held: options{shared}, asked: options{shared}},
		"last permit":   {held: options{wardlock.WithPermits(1)}, asked: options{wardlock.WithPermits(1)}, fails: true},
		"second permit": {held: options{wardlock.WithPermits(2)}, asked: options{wardlock.WithPermits(2)}},
		"below":         {held: options{inHierarchy}, asked: options{inHierarchy}, below: "/shelf", fails: true},
		"plain below":   {below: "/shelf"},
	} {
		lock := "{" + t.Name() + name + "}"
		err := client.Do(ctx, lock, func(ctx context.Context, _ *wardlock.Lock) error {
			return client.Do(ctx, "between/"+lock[1:], func(ctx context.Context, _ *wardlock.Lock) error {
				derived, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				return client.Do(derived, lock+test.below, func(context.Context, *wardlock.Lock) error { return nil }, test.asked...)
			})
		}, test.held...)
		if errors.Is(err, wardlock.ErrAlreadyHeld) != test.fails || err != nil && !test.fails {
			t.Errorf("%s: %v", name, err)
		}
	}
	lock := must(client.Lock(ctx, t.Name()))
	is(t, errorOf(client.Lock(lock.Context(), t.Name())), wardlock.ErrAlreadyHeld)
	is(t, errorOf(client.TryLock(lock.Context(), t.Name())), wardlock.ErrHeld)
	is(t, lock.Unlock())
}

func TestAGoroutineThatOutlivesTheWorkWaitsForItsLock(t *testing.T) {
	t.Parallel()
	result := make(chan error, 1)
	is(t, client.Do(ctx, t.Name(), func(ctx context.Context, _ *wardlock.Lock) error {
		go func() {
			detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
			defer cancel()
			result <- client.Do(detached, t.Name(), func(context.Context, *wardlock.Lock) error { return nil })
		}()
		awaitQueue(t, t.Name(), 1)
		return nil
	}))
	is(t, receive(t, result))
}

func TestAnExplicitSessionServesItsHighestPriorityFirst(t *testing.T) {
	t.Parallel()
	session := must(connect(t, wardlock.Dialer{}).NewSession(ctx, wardlock.SessionOptions{}))
	holder, served := must(client.Lock(ctx, t.Name(), wardlock.WithSession(session))), make(chan int, 3)
	for _, priority := range []int{0, 9, 5} {
		go client.Do(ctx, t.Name(), func(context.Context, *wardlock.Lock) error {
			served <- priority
			return nil
		}, wardlock.WithSession(session), wardlock.WithPriority(priority))
	}
	eventually(t, "all three wait", func() bool { return wardlock.WaitersOf(session) == 3 })
	is(t, holder.Unlock())
	if got := [3]int{receive(t, served), receive(t, served), receive(t, served)}; got != [3]int{9, 5, 0} {
		t.Fatalf("the order is %v", got)
	}
}

// This test is not parallel, because it replaces the default logger.
func TestLeadWarnsByDefault(t *testing.T) {
	log, before := make(lines, 1000), slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(log, nil)))
	defer slog.SetDefault(before)
	var hasWarned atomic.Bool
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		if strings.HasPrefix(c.Path, "/leader/") && !hasWarned.Load() {
			return 503, `{"code":"disk-full"}`
		}
		return 200, "{}"
	}))
	result := make(chan error, 1)
	go func() {
		result <- client.Lead(ctx, "a", "me", func(context.Context, *wardlock.Leadership) error { return nil })
	}()
	awaitLine(t, log, "cannot campaign")
	hasWarned.Store(true)
	is(t, receive(t, result))
}
