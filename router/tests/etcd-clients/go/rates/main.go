// Command rates prints how many locks per second concurrency.Mutex takes and releases, and the median and the p99 of
// one such pair in ms. Each client has its own connections, session and name. The arguments are the endpoints.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const warmUp = 400 * time.Millisecond

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	clients := flag.Int("clients", 64, "number of clients")
	duration := flag.Duration("duration", 4*time.Second, "length of the run")
	flag.Parse()

	ctx, cancel := context.WithTimeout(context.Background(), *duration+time.Minute)
	defer cancel()
	mutexes := make([]*concurrency.Mutex, *clients)
	for n := range mutexes {
		client, err := etcd.New(etcd.Config{Endpoints: flag.Args(), Context: ctx})
		must(err)
		session, err := concurrency.NewSession(client)
		must(err)
		defer session.Close()
		mutexes[n] = concurrency.NewMutex(session, fmt.Sprintf("rate-%d-%d", os.Getpid(), n))
	}
	run(ctx, mutexes, warmUp)
	began := time.Now()
	pairs := run(ctx, mutexes, *duration)
	rate := float64(len(pairs)) / time.Since(began).Seconds()
	slices.Sort(pairs)
	fmt.Println(rate, pairs[len(pairs)/2].Seconds()*1000, pairs[len(pairs)*99/100].Seconds()*1000)
}

// run returns the time of each lock with its unlock.
func run(ctx context.Context, mutexes []*concurrency.Mutex, duration time.Duration) []time.Duration {
	pairs := make([][]time.Duration, len(mutexes))
	end := time.Now().Add(duration)
	var group sync.WaitGroup
	for n, mutex := range mutexes {
		group.Go(func() {
			for began := time.Now(); began.Before(end); began = time.Now() {
				must(mutex.Lock(ctx))
				must(mutex.Unlock(ctx))
				pairs[n] = append(pairs[n], time.Since(began))
			}
		})
	}
	group.Wait()
	return slices.Concat(pairs...)
}
