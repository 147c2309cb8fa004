package wardlock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// No timer runs here, as none has fired yet in a process that was just resumed.
func TestEveryQuestionReadsTheClock(t *testing.T) {
	for name, isLost := range map[string]func(*guard, context.Context) bool{
		"State":         func(g *guard, _ context.Context) bool { return g.State() == Lost },
		"Err":           func(g *guard, _ context.Context) bool { return errors.Is(g.Err(), ErrLost) },
		"Context.Err":   func(_ *guard, ctx context.Context) bool { return ctx.Err() != nil },
		"context.Cause": func(_ *guard, ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrLost) },
	} {
		c := &Client{observer: new(observer)}
		s := &Session{client: c, ttl: time.Hour, deadline: time.Now().Add(time.Hour), guards: map[*guard]struct{}{}}
		s.life, s.end = context.WithCancelCause(t.Context())
		s.ctx, s.cancel = context.WithCancelCause(s.life)
		claim, _ := newPool(c).claim(t.Context(), &acquisition{keys: []key{{KindLock, "a"}}})
		g := &guard{giveBack: func(context.Context) error { return nil }}
		g.adopt(t.Context(), s, claim, time.Time{})
		ctx, changed := g.Context(), g.Changed()

		s.deadline = time.Now().Add(29 * time.Minute)
		if isLost(g, ctx) || g.State() != Jeopardy {
			t.Fatalf("%s: with less than half of the TTL left, the state is %v", name, g.State())
		}
		<-changed
		if s.extend(time.Now()); g.State() != Held {
			t.Fatalf("%s: after a keep-alive, the state is %v", name, g.State())
		}
		s.deadline = time.Now()
		if !isLost(g, ctx) {
			t.Errorf("%s does not see that the deadline has passed", name)
		}
		if s.extend(time.Now()); g.State() != Lost {
			t.Errorf("%s: a late keep-alive has revived the guard", name)
		}
	}
}

func TestAReleaseThatTakesTooLongKeepsItsNameUntilItIsAnswered(t *testing.T) {
	for _, behindAChange := range []bool{false, true} {
		pool, keys, answered := newPool(&Client{ctx: t.Context()}), []key{{KindLock, "a"}}, make(chan struct{})
		pool.explicit = new(Session)
		g := &guard{changing: make(chan struct{}, 1), giveBack: func(ctx context.Context) error {
			select {
			case answered <- struct{}{}:
				return nil
			case <-ctx.Done():
				return newError(ErrOutcomeUnknown, nil, "no answer")
			}
		}}
		g.claim, _ = pool.claim(t.Context(), &acquisition{keys: keys})
		if behindAChange {
			g.changing <- struct{}{}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := g.finish(ctx); !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("finish: %v", err)
		}
		if _, err := pool.claim(t.Context(), &acquisition{keys: keys}); !errors.Is(err, ErrHeld) {
			t.Fatalf("a claim before the answer: %v", err)
		}
		if behindAChange {
			<-g.changing
		}
		<-answered
		if _, err := pool.claim(t.Context(), &acquisition{keys: keys, waits: true}); err != nil {
			t.Fatalf("a claim after the answer: %v", err)
		}
	}
}

func TestALateGrantAndItsReleaseShareOneGrace(t *testing.T) {
	for name, release := range map[string]func(*guard, context.Context) error{
		"Do":     (*guard).releaseWithGrace,
		"Unlock": func(g *guard, _ context.Context) error { return g.releaseInTime() },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &Client{observer: new(observer)}
			s := &Session{client: c, ttl: time.Hour, deadline: time.Now().Add(time.Hour), guards: map[*guard]struct{}{}}
			s.life, s.ctx = t.Context(), t.Context()
			a := &acquisition{keys: []key{{KindLock, "a"}}, deadline: time.Now()}
			claim, _ := newPool(c).claim(t.Context(), a)
			ctx, cancel := context.WithDeadline(t.Context(), a.deadline)
			defer cancel()
			g := &guard{origin: a, giveBack: func(ctx context.Context) error {
				pauseFor(ctx, t.Context(), time.Minute)
				return nil
			}}
			time.Sleep(grace * 3 / 4)
			g.adopt(ctx, s, claim, time.Time{})
			if release(g, ctx); time.Since(a.deadline) != grace {
				t.Errorf("%s returns %v after the deadline", name, time.Since(a.deadline))
			}
		})
	}
}

func TestLowStaysAtTheOldestOpenCall(t *testing.T) {
	s := &Session{open: map[uint64]bool{}}
	first, second := s.begin(), s.begin()
	s.finish(second)
	third := s.begin()
	s.finish(first)
	if fourth := s.begin(); third.Low != first.Seq || fourth.Low != third.Seq {
		t.Fatalf("got %v, %v, %v, %v", first, second, third, fourth)
	}
}
