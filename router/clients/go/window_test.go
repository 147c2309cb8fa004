package wardlock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestAFullWindowRefusesTheCallsThatItCannotServeInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(window)
		enter := func(ctx context.Context, limit time.Duration) <-chan error {
			var deadline time.Time
			if limit > 0 {
				deadline = time.Now().Add(limit)
			}
			result := make(chan error, 1)
			go func() { result <- w.enter(ctx, t.Context(), nil, deadline) }()
			synctest.Wait()
			return result
		}
		cancelled, cancel := context.WithCancel(t.Context())
		late, gone := enter(t.Context(), 200*time.Millisecond), enter(cancelled, 0)
		time.Sleep(101 * time.Millisecond)
		if hasty := enter(t.Context(), 400*time.Millisecond); len(hasty) == 0 || <-hasty != errNoRoom {
			t.Error("a call is not refused at once behind a queue of a quarter of its time")
		}
		patient, unlimited := enter(t.Context(), time.Second), enter(t.Context(), 0)
		if cancel(); <-gone != errInterrupted {
			t.Error("a cancelled call does not leave the queue")
		}
		if w.leave(); <-late != errNoRoom || <-patient != nil {
			t.Error("the place does not go to the first call with half of its time left")
		}
		time.Sleep(time.Hour)
		if w.leave(); <-unlimited != nil || w.tryEnter() {
			t.Error("a call without a deadline does not get the only place")
		}
	})
}
