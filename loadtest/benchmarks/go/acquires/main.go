// Command acquires prints the p50 and the p99 of the time to acquire a free lock, in ms. The clients take turns at random
// intervals, each with its own connection and name. The arguments are the URLs of the servers.
//
// With -outages it measures the service during a fault instead.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	wardlock "example.invalid/wardlock/router/clients/go"
)

// An acquirer takes its lock, and returns the function that releases it.
type acquirer func(context.Context) (release func() error, err error)

// A dialer connects a client to some servers.
type dialer func(ctx context.Context, urls []string, name string) acquirer

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func dialWardlock(ctx context.Context, urls []string, name string) acquirer {
	client, err := wardlock.Dial(ctx, urls...)
	must(err)
	return func(ctx context.Context) (func() error, error) {
		lock, err := client.Lock(ctx, name)
		if err != nil {
			return nil, err
		}
		return lock.Unlock, nil
	}
}

func dialEtcd(ctx context.Context, urls []string, name string) acquirer {
	client, err := etcd.New(etcd.Config{Endpoints: urls, Context: ctx})
	must(err)
	session, err := concurrency.NewSession(client)
	must(err)
	return func(ctx context.Context) (func() error, error) {
		mutex := concurrency.NewMutex(session, name)
		return func() error { return mutex.Unlock(ctx) }, mutex.Lock(ctx)
	}
}

// pair acquires a lock and releases it.
func (acquire acquirer) pair(ctx context.Context) error {
	release, err := acquire(ctx)
	if err != nil {
		return err
	}
	return release()
}

func main() {
	isEtcd := flag.Bool("etcd", false, "the servers are etcd's")
	clients := flag.Int("clients", 100, "number of clients")
	rate := flag.Float64("rate", 300, "locks per second")
	duration := flag.Duration("duration", 10*time.Second, "length of the run")
	hasFault := flag.Bool("outages", false, "count failures until the standard input ends")
	flag.Parse()
	if flag.NArg() == 0 || *clients < 1 || *rate*duration.Seconds() < 1 {
		log.Fatal("usage: acquires [OPTION]... URL...")
	}
	dial := dialWardlock
	if *isEtcd {
		dial = dialEtcd
	}
	if *hasFault {
		outages(dial, flag.Args(), *clients)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), *duration+time.Minute)
	defer cancel()

	idle := make(chan acquirer, *clients)
	var group sync.WaitGroup
	for n := range *clients {
		group.Go(func() {
			acquire := dial(ctx, []string{flag.Arg(n % flag.NArg())}, fmt.Sprintf("acquires-%d", n))
			must(acquire.pair(ctx))
			idle <- acquire
		})
	}
	group.Wait()
	run(ctx, idle, *rate, int(*rate))
	times := run(ctx, idle, *rate, int(*rate*duration.Seconds()))
	slices.Sort(times)
	fmt.Println(times[len(times)/2].Seconds()*1000, times[len(times)*99/100].Seconds()*1000)
}

// run returns the time of each acquire, including the wait for an idle client.
func run(ctx context.Context, idle chan acquirer, rate float64, count int) []time.Duration {
	times, due := make([]time.Duration, count), time.Now()
	var group sync.WaitGroup
	for n := range times {
		due = due.Add(time.Duration(rand.ExpFloat64() / rate * float64(time.Second)))
		time.Sleep(time.Until(due))
		began := time.Now()
		group.Go(func() {
			acquire := <-idle
			release, err := acquire(ctx)
			must(err)
			times[n] = time.Since(began)
			must(release())
			idle <- acquire
		})
	}
	group.Wait()
	return times
}
