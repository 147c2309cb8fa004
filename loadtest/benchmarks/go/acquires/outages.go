package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The time for an acquire with its release.
	pairTimeout = 10 * time.Second
	// The pause between two of them.
	pause = 50 * time.Millisecond
)

// outages lets each client acquire and release its own lock in a loop. It prints a line when all clients run. At the end
// of the standard input it prints the numbers of successes and failures, and the longest time in seconds that a client
// has needed for a success.
func outages(dial dialer, urls []string, clients int) {
	ctx := context.Background()
	var ready, group sync.WaitGroup
	var isOver atomic.Bool
	var succeeded, failed atomic.Int64
	longest := make([]time.Duration, clients)
	ready.Add(clients)
	for n := range clients {
		group.Go(func() {
			first := n % len(urls)
			acquire := dial(ctx, slices.Concat(urls[first:], urls[:first]), fmt.Sprintf("outages-%d", n))
			must(acquire.pair(ctx))
			ready.Done()
			ready.Wait()
			for since := time.Now(); !isOver.Load(); time.Sleep(pause) {
				limited, cancel := context.WithTimeout(ctx, pairTimeout)
				err := acquire.pair(limited)
				cancel()
				longest[n] = max(longest[n], time.Since(since))
				if err != nil {
					log.Print(err)
					failed.Add(1)
					continue
				}
				succeeded.Add(1)
				since = time.Now().Add(pause)
			}
		})
	}
	ready.Wait()
	fmt.Println("ready")
	_, err := io.Copy(io.Discard, os.Stdin)
	must(err)
	isOver.Store(true)
	group.Wait()
	fmt.Println(succeeded.Load(), failed.Load(), slices.Max(longest).Seconds())
}
