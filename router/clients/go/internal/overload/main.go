//go:build unix

// Overload measures how one client keeps its deadlines when it is offered more locks than it or its cluster can serve.
//
//	overload [-deadline 250ms] [-duration 6s] [URL...]
//
// Each call takes and releases a lock with a new name. The program raises the rate until the rate of calls that succeed
// in time stops growing, and then offers twice the best one. It fails unless 80 % of the best rate still succeeds in
// time, no call returns more than 100 ms late, and no lock is held a second later.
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
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
)

const (
	firstRate  = 1000
	rateGrowth = 1.4
	maxDelay   = 100 * time.Millisecond
	minShare   = 0.8
)

var (
	deadline = flag.Duration("deadline", 250*time.Millisecond, "the deadline of each call")
	duration = flag.Duration("duration", 6*time.Second, "the length of the overload; each lower rate runs for a third of it")
)

// A round is the result of one rate.
type round struct {
	inTime, refused, failed, late atomic.Int64

	rate float64 // of the calls that have succeeded in time
	held int     // the locks that are left a second later
}

func main() {
	flag.Parse()
	if *deadline <= 0 || *duration <= 0 {
		log.Fatal("-deadline and -duration must be positive")
	}
	client, err := wardlock.Dial(context.Background(), flag.Args()...)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("| offered/s | in time/s | refused early | other failures | over 100 ms late | held afterwards | client MB | client CPU |")
	fmt.Println("|---|---|---|---|---|---|---|---|")
	var best float64
	for offered := float64(firstRate); best == 0 || offered < best*rateGrowth*rateGrowth; offered *= rateGrowth {
		if best = max(best, offer(client, offered, *duration/3).rate); best == 0 {
			log.Fatal("no call succeeds in time")
		}
	}
	last := offer(client, 2*best, *duration)
	client.Close()
	fmt.Printf("\nat twice the best rate, %.0f %% of it succeeds in time\n", 100*last.rate/best)
	if last.rate < minShare*best || last.late.Load() > 0 || last.held > 0 {
		log.Fatal("the client does not withstand the overload")
	}
}

// offer starts calls at a steady rate, whatever becomes of the earlier ones, and prints the result.
func offer(client *wardlock.Client, rate float64, length time.Duration) *round {
	r, prefix := new(round), "overload/"+rand.Text()+"/"
	var calls sync.WaitGroup
	cpuBefore := cpuTime()
	for began, started := time.Now(), 0; time.Since(began) < length; time.Sleep(time.Millisecond) {
		for due := int(time.Since(began).Seconds() * rate); started < due; started++ {
			name := prefix + strconv.Itoa(started)
			calls.Go(func() { r.call(client, name) })
		}
	}
	calls.Wait()
	cpuShare := (cpuTime() - cpuBefore).Seconds() / length.Seconds()
	time.Sleep(time.Second)
	var left struct{ Locks []struct{} }
	if err := client.Call(context.Background(), http.MethodGet, "/locks?limit=1000&prefix="+prefix, nil, &left); err != nil {
		log.Fatal(err)
	}
	r.rate, r.held = float64(r.inTime.Load())/length.Seconds(), len(left.Locks)
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	fmt.Printf("| %.0f | %.0f | %d | %d | %d | %d | %d | %.0f %% |\n",
		rate, r.rate, r.refused.Load(), r.failed.Load(), r.late.Load(), r.held, memory.Sys/1e6, 100*cpuShare)
	return r
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func (r *round) call(client *wardlock.Client, name string) {
	due := time.Now().Add(*deadline)
	ctx, cancel := context.WithDeadline(context.Background(), due)
	defer cancel()
	err := client.Do(ctx, name, func(context.Context, *wardlock.Lock) error { return nil })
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
