// Benchmark measures acquire and release with the usual Go client of Wardlock, etcd or Redis. It is a module of its
// own, so that the client does not depend on theirs. The output is described in router/clients/suite/README.md.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	wardlock "example.invalid/wardlock/router/clients/go"
)

const (
	usage  = "usage: bench wardlock|etcd|redis HOST:PORT IN_FLIGHT SECONDS"
	warmUp = time.Second
)

// A system acquires and releases the lock with a name once.
type system struct {
	module string
	pair   func(name string) error
	close  func() error
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 5 {
		log.Fatal(usage)
	}
	inFlight, _ := strconv.Atoi(os.Args[3])
	seconds, _ := strconv.ParseFloat(os.Args[4], 64)
	if inFlight <= 0 || seconds <= 0 {
		log.Fatal(usage)
	}
	s, err := connect(context.Background(), os.Args[1], os.Args[2], inFlight)
	if err != nil {
		log.Fatal(err)
	}
	defer s.close()

	var pairs atomic.Int64
	var stop atomic.Bool
	var tasks sync.WaitGroup
	for i := range inFlight {
		tasks.Go(func() {
			for name := fmt.Sprintf("bench/go-%d/%d", os.Getpid(), i); !stop.Load(); pairs.Add(1) {
				if err := s.pair(name); err != nil {
					log.Fatal(err)
				}
			}
		})
	}
	time.Sleep(warmUp)
	began, cpuBefore, pairsBefore := time.Now(), cpuTime(), pairs.Load()
	time.Sleep(time.Duration(seconds * float64(time.Second)))
	json.NewEncoder(os.Stdout).Encode(map[string]any{
		"pairs":      pairs.Load() - pairsBefore,
		"seconds":    time.Since(began).Seconds(),
		"cpuSeconds": (cpuTime() - cpuBefore).Seconds(),
		"library":    s.module + " " + version(s.module),
	})
	stop.Store(true)
	tasks.Wait()
}

func connect(ctx context.Context, name, address string, inFlight int) (system, error) {
	switch name {
	case "wardlock":
		client, err := wardlock.Dial(ctx, "http://"+address)
		return system{"example.invalid/wardlock/router/clients/go", func(name string) error {
			lock, err := client.Lock(ctx, name)
			if err != nil {
				return err
			}
			return lock.Unlock()
		}, client.Close}, err
	case "etcd":
		client, err := etcd.New(etcd.Config{Endpoints: []string{address}})
		if err != nil {
			return system{}, err
		}
		// Without a deadline, the client would wait forever for a server that is down.
		granting, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		lease, err := client.Grant(granting, 60)
		if err != nil {
			return system{}, err
		}
		session, err := concurrency.NewSession(client, concurrency.WithLease(lease.ID))
		return system{"go.etcd.io/etcd/client/v3", func(name string) error {
			mutex := concurrency.NewMutex(session, name)
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			return mutex.Unlock(ctx)
		}, session.Close}, err
	case "redis":
		client := redis.NewClient(&redis.Options{Addr: address, PoolSize: inFlight})
		locks := redsync.New(goredis.NewPool(client))
		return system{"github.com/go-redsync/redsync/v4", func(name string) error {
			mutex := locks.NewMutex(name)
			if err := mutex.LockContext(ctx); err != nil {
				return err
			}
			_, err := mutex.UnlockContext(ctx)
			return err
		}, client.Close}, client.Ping(ctx).Err()
	}
	return system{}, fmt.Errorf("unknown system %q\n%s", name, usage)
}

func cpuTime() time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		log.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func version(module string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, dependency := range info.Deps {
			if dependency.Path == module {
				return strings.TrimPrefix(dependency.Version, "v")
			}
		}
	}
	return "unknown"
}
