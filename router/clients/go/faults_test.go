package wardlock_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/internal/relay"
)

func receive[T any](t *testing.T, channel <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-channel:
	case <-time.After(time.Minute):
		t.Fatal("timed out waiting for a channel")
	}
	return value
}

func TestALossIsReportedWhileTheLogIsStalled(t *testing.T) {
	t.Parallel()
	unread, pipe := io.Pipe()
	defer unread.Close()
	network := relay.New(t, server.URL)
	client := connect(t, wardlock.Dialer{TTL: 6 * time.Second, Logger: slog.New(slog.NewTextHandler(pipe, nil))}, network.URL)
	lost := must(client.Lock(ctx, t.Name())).Context().Done()
	network.HoldRequests.Store(true)
	receive(t, lost)
	network.HoldRequests.Store(false)
	eventually(t, "the lock is held again", func() bool { return errorOf(client.Lock(ctx, t.Name())) == nil })
}

func TestCallsEndWhileTheGatewayIsSilent(t *testing.T) {
	t.Parallel()
	network := relay.New(t, server.URL)
	client := connect(t, wardlock.Dialer{}, network.URL)
	is(t, must(client.Lock(ctx, t.Name())).Unlock())
	network.HoldResponses.Store(true)
	result := make(chan error, 1)
	go func() { result <- errorOf(client.Lock(within(t, time.Second), t.Name()+"/wait")) }()
	is(t, receive(t, result), wardlock.ErrUnavailable, context.DeadlineExceeded)
	go func() { result <- errorOf(client.TryLock(ctx, t.Name()+"/try")) }()
	is(t, receive(t, result), wardlock.ErrUnavailable, context.DeadlineExceeded)
	network.HoldResponses.Store(false)
	awaitNoLocks(t)
}

func TestAWaitGoesOnWhenItsSessionIsEnded(t *testing.T) {
	t.Parallel()
	client := connect(t, wardlock.Dialer{})
	first := must(client.Lock(ctx, t.Name()))
	result := make(chan *wardlock.Lock)
	go func() { result <- must(client.Lock(ctx, t.Name())) }()
	awaitQueue(t, t.Name(), 1)
	var state struct{ Queue []struct{ SessionID string } }
	is(t, client.Call(ctx, "GET", "/locks/"+t.Name(), nil, &state))
	is(t, client.Call(ctx, "DELETE", "/sessions/"+state.Queue[0].SessionID, nil, nil))
	is(t, first.Unlock())
	is(t, receive(t, result).Unlock())
}

func TestASecondUnlockLeavesTheNextHolderAlone(t *testing.T) {
	t.Parallel()
	client := connect(t, wardlock.Dialer{})
	first := must(client.Lock(ctx, t.Name()))
	is(t, first.Unlock())
	second := must(client.Lock(ctx, t.Name()))
	is(t, first.Unlock())
	is(t, errorOf(client.TryLock(ctx, t.Name())), wardlock.ErrHeld)
	is(t, second.Unlock())
}

func TestDeeplyNestedValuesAreReadBesideOthers(t *testing.T) {
	t.Parallel()
	client := connect(t, wardlock.Dialer{})
	values := []string{
		strings.Repeat("[", 9_999) + strings.Repeat("]", 9_999),
		strings.Repeat(`{"value":`, 50_000) + `"]}\"\\"` + strings.Repeat("}", 50_000),
		`{"value":["["]}`, `"\"value\":["`, "7",
	}
	var reads []wardlock.Op
	for i, value := range values {
		path := t.Name() + strings.Repeat("+", i)
		must(client.Put(ctx, path, []byte(value), wardlock.WithContentType("application/json")))
		reads = append(reads, wardlock.OpGet(path))
	}
	result, err := client.Commit(within(t, time.Minute), wardlock.Txn{Then: reads})
	is(t, err)
	for i, value := range values {
		if got := result.Values[i].Data; string(got) != value {
			t.Errorf("got %.40q, want %.40q", got, value)
		}
	}
	// Without the exact form, the value is part of the message. A broken socket would end as unavailable.
	is(t, client.Call(ctx, "GET", "/config/"+t.Name(), nil, nil))
	is(t, client.Call(ctx, "GET", "/config/"+t.Name()+"+", nil, new(any)), wardlock.ErrInvalid)
}

func TestARequestThatWouldCloseTheSocketIsNotSent(t *testing.T) {
	t.Parallel()
	body := json.RawMessage("{\"value\":\"\xff\"}")
	is(t, connect(t, wardlock.Dialer{}).Call(within(t, time.Second), "PUT", "/config/a", body, nil), wardlock.ErrInvalid)
}

func TestAnAcquireThatFailsInTheGatewayIsCancelled(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		if c.Path == "/locks/a/acquire" && calls.Add(1) < 3 {
			return 500, `{"code":"internal"}`
		}
		return 200, "{}"
	}))
	is(t, errorOf(client.Lock(ctx, "a")), wardlock.Code("internal"))
	eventually(t, "the cancel is sent again", func() bool { return calls.Load() == 3 })
}

func TestAChangeWhoseResultIsForgottenHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		if c.Path == "/config/a" {
			return 409, `{"code":"request-too-old"}`
		}
		return 200, "{}"
	}))
	is(t, errorOf(client.Put(ctx, "a", []byte("v"))), wardlock.ErrOutcomeUnknown)
}

func TestAForgottenAcquireIsCancelledAndMadeAgain(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		if c.Path == "/locks/a/acquire" && calls.Add(1) == 1 {
			return 409, `{"code":"request-too-old"}`
		}
		return 200, "{}"
	}))
	is(t, errorOf(client.Lock(ctx, "a")))
	eventually(t, "the first request is cancelled", func() bool { return calls.Load() == 3 })
}

func TestATokenFunctionCannotStopTheClient(t *testing.T) {
	t.Parallel()
	var self atomic.Pointer[wardlock.Client]
	var tokens atomic.Int32
	token := func(ctx context.Context) (string, error) {
		if tokens.Add(1) == 2 {
			if _, err := self.Load().Get(ctx, "token"); !errors.Is(err, wardlock.ErrInvalid) {
				t.Errorf("a call that waits for itself: %v", err)
			}
			<-t.Context().Done()
		}
		return "", nil
	}
	self.Store(dial(t, wardlock.Dialer{Token: token}, gateway(t, func(call) (int, string) {
		if tokens.Load() == 1 {
			return 0, ""
		}
		return 200, "{}"
	})))
	is(t, errorOf(self.Load().Put(within(t, time.Minute), "a", nil)))
}
