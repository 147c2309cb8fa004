package wardlock

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAFullWindowRefusesTheCallsThatItCannotServeInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWindow(usualActiveCalls)
		w.inFlight = usualActiveCalls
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

// The cluster here serves its calls one by one, and each answer then travels for a while.
func TestAWindowKeepsMostOfTheRateInTimeAtTwiceTheCapacity(t *testing.T) {
	const limit, length = 250 * time.Millisecond, 4 * time.Second
	for _, test := range []struct{ service, distance time.Duration }{
		{time.Millisecond, 0}, {4 * time.Millisecond, 0}, {time.Millisecond / 2, 60 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, cluster := newWindow(usualActiveCalls), make(semaphore, 1)
			var inTime atomic.Int64
			var calls sync.WaitGroup
			for began := time.Now(); time.Since(began) < length; time.Sleep(test.service / 2) {
				calls.Go(func() {
					deadline := time.Now().Add(limit)
					if w.enter(t.Context(), t.Context(), nil, deadline) != nil {
						return
					}
					sent := time.Now()
					cluster <- struct{}{}
					time.Sleep(test.service)
					cluster.release()
					time.Sleep(test.distance)
					w.answered(time.Since(sent), limit)
					if w.leave(); time.Now().Before(deadline) {
						inTime.Add(1)
					}
				})
			}
			calls.Wait()
			if capacity := int64(length / test.service); inTime.Load() < capacity*8/10 {
				t.Errorf("%+v: %d of %d calls are in time", test, inTime.Load(), capacity)
			}
		})
	}
}

// The cluster here answers each call in a fifth of its time, so the window grows to its largest size.
func TestALastingOverloadLeavesMostOfTheTimeForTheWork(t *testing.T) {
	const limit, latency, work = 250 * time.Millisecond, 50 * time.Millisecond, 160 * time.Millisecond
	const length = 3 * time.Second
	synctest.Test(t, func(t *testing.T) {
		w := newWindow(usualActiveCalls)
		var inTime atomic.Int64
		var calls sync.WaitGroup
		for began := time.Now(); time.Since(began) < length; time.Sleep(latency / maxActiveCalls / 2) {
			calls.Go(func() {
				deadline := time.Now().Add(limit)
				if w.enter(t.Context(), t.Context(), nil, deadline) != nil {
					return
				}
				time.Sleep(latency)
				w.answered(latency, limit)
				if w.leave(); time.Until(deadline) > work {
					inTime.Add(1)
				}
			})
		}
		calls.Wait()
		if capacity := int64(length / latency * maxActiveCalls); inTime.Load() < capacity*8/10 {
			t.Errorf("%d of %d calls are in time", inTime.Load(), capacity)
		}
		if w.size.isOverloaded(time.Now().Add(shedMemory)) {
			t.Error("the next burst does not get the long queue")
		}
	})
}

func TestAStallLeavesRoomForTheRecentRate(t *testing.T) {
	const limit, perPeriod = 250 * time.Millisecond, 200
	now := time.Now()
	size := windowSize{calls: usualActiveCalls, usual: usualActiveCalls, since: now}
	answer := func(periods int, latency time.Duration) {
		for range periods {
			for range perPeriod {
				size.answered(latency, limit)
			}
			now = now.Add(sizePeriod)
			size.adapt(now, size.calls)
		}
	}
	answer(30, time.Millisecond)
	answer(10, limit)
	// 2,000 answers a second take a quarter of the limit with 125 calls in flight.
	if size.calls < 120 || size.calls > 140 {
		t.Errorf("the window has %d places", size.calls)
	}
}
