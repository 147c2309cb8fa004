//go:build unix

// Overload measures how one client keeps its deadlines when it is offered more locks than it or its cluster can serve.
//
//	overload [-deadline 250ms] [-duration 6s] [-load 2] [URL...]
//
// Each call takes and releases a lock with a new name. "Short deadlines" in loadtest/FIGURES.md has the method and the
// targets.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
)

const (
	maxDelay     = 100 * time.Millisecond
	minShare     = 0.8
	maxLateShare = 0.01
	overloads    = 3
)

// The best rate is reached with one of these numbers of callers.
var callerCounts = []int{128, 256, 384, 512, 1024}

var (
	deadline = flag.Duration("deadline", 250*time.Millisecond, "the deadline of each call")
	duration = flag.Duration("duration", 6*time.Second, "the length of each round")
	load     = flag.Float64("load", 2, "the offered rate, as a multiple of the best one")
)

// A round is one kind of load, with its result.
type round struct {
	client *wardlock.Client
	prefix string
	calls  sync.WaitGroup

	started, inTime, refused, failed, late atomic.Int64

	rate float64 // of the calls that have succeeded in time
	held int     // the locks that are left at the end
}

func main() {
	flag.Parse()
	if *deadline <= 0 || *duration <= 0 || !(*load > 1) {
		log.Fatal("-deadline and -duration must be positive, and -load must exceed 1")
	}
	client, err := wardlock.Dial(context.Background(), flag.Args()...)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("| load | in time/s | refused early | other failures | over 100 ms late | held afterwards | client MB | client CPU |")
	fmt.Println("|---|---|---|---|---|---|---|---|")
	loop := func(callers int) float64 {
		return measure(client, fmt.Sprint(callers, " callers"), func(r *round) { r.loop(callers, *duration) }).rate
	}
	bestCallers, bestRate := 0, 0.0
	for _, callers := range callerCounts {
		if rate := loop(callers); rate > bestRate {
			bestCallers, bestRate = callers, rate
		}
	}
	var shares, lateShares []float64
	held := 0
	for range overloads {
		best := loop(bestCallers) // the machine's speed drifts, so each overload has a best rate of its own
		if best == 0 {
			log.Fatal("no call succeeds in time")
		}
		offered := *load * best
		overload := measure(client, fmt.Sprintf("%.0f calls/s", offered), func(r *round) { r.offer(offered, *duration) })
		shares = append(shares, overload.rate/best)
		lateShares = append(lateShares, float64(overload.late.Load())/float64(overload.started.Load()))
		held += overload.held
	}
	client.Close()
	fmt.Printf("\nat %v times the best rate, %.0f %% of it succeeds in time\n", *load, 100*median(shares))
	if median(shares) < minShare || median(lateShares) > maxLateShare || held > 0 {
		log.Fatal("the client does not withstand the overload")
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// measure runs a round, and prints its result.
func measure(client *wardlock.Client, title string, start func(*round)) *round {
	r := &round{client: client, prefix: "overload/" + rand.Text() + "/"}
	began, cpuBefore := time.Now(), cpuTime()
	start(r)
	r.calls.Wait()
	seconds, cpuSeconds := time.Since(began).Seconds(), (cpuTime() - cpuBefore).Seconds()
	if r.inTime.Load() < r.started.Load() {
		time.Sleep(time.Second) // cancels and releases go on in the background
	}
	var left struct{ Locks []struct{} }
	if err := client.Call(context.Background(), http.MethodGet, "/locks?limit=1000&prefix="+r.prefix, nil, &left); err != nil {
		log.Fatal(err)
	}
	r.rate, r.held = float64(r.inTime.Load())/seconds, len(left.Locks)
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	fmt.Printf("| %s | %.0f | %d | %d | %d | %d | %d | %.0f %% |\n",
		title, r.rate, r.refused.Load(), r.failed.Load(), r.late.Load(), r.held, memory.Sys/1e6, 100*cpuSeconds/seconds)
	return r
}

// loop starts callers that make one call after the other. The client sees no deadline, so it refuses nothing.
func (r *round) loop(callers int, length time.Duration) {
	end := time.Now().Add(length)
	for range callers {
		r.calls.Go(func() {
			for now := time.Now(); now.Before(end); now = time.Now() {
				r.call(context.Background(), now.Add(*deadline))
			}
		})
	}
}

// offer starts calls at a steady rate. A call's time counts from its place in that schedule, even if it starts late.
func (r *round) offer(rate float64, length time.Duration) {
	began := time.Now()
	for i := range int(rate * length.Seconds()) {
		arrival := began.Add(time.Duration(float64(i) / rate * float64(time.Second)))
		if time.Now().Before(arrival) {
			time.Sleep(max(time.Until(arrival), time.Millisecond))
		}
		r.calls.Go(func() {
			due := arrival.Add(*deadline)
			ctx, cancel := context.WithDeadline(context.Background(), due)
			defer cancel()
			r.call(ctx, due)
		})
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// call takes and releases a lock, and counts the result.
func (r *round) call(ctx context.Context, due time.Time) {
	name := r.prefix + strconv.FormatInt(r.started.Add(1), 10)
	err := r.client.Do(ctx, name, func(context.Context, *wardlock.Lock) error { return nil })
	delay := time.Since(due)
	switch {
	case err == nil && delay <= 0:
		r.inTime.Add(1)
	case errors.Is(err, wardlock.ErrUnavailable) && delay < 0:
		r.refused.Add(1)
	default:
		r.failed.Add(1)
	}
	if delay > maxDelay {
		r.late.Add(1)
	}
}
