// Command rates prints how many locks per second a server grants and releases, and the p99 of a round trip in ms.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

func main() {
	address := flag.String("address", "127.0.0.1:6379", "the server")
	clients := flag.Int("clients", 50, "number of connections")
	depth := flag.Int("pipeline", 1, "commands per round trip")
	duration := flag.Duration("duration", 4*time.Second, "length of the run")
	flag.Parse()

	ctx := context.Background()
	server := redis.NewClient(&redis.Options{Addr: *address, PoolSize: *clients, MaxRetries: -1, ReadTimeout: time.Minute})
	sha, err := server.ScriptLoad(ctx, release).Result()
	if err != nil {
		log.Fatal(err)
	}
	trips := make([][]time.Duration, *clients)
	// roundTrip sends one command for each of a client's keys. All must succeed.
	roundTrip := func(client int, success any, command func(key string) []any) {
		began, pipeline := time.Now(), server.Pipeline()
		replies := make([]*redis.Cmd, *depth)
		for n := range replies {
			replies[n] = pipeline.Do(ctx, command(fmt.Sprintf("rate:%d:%d", client, n))...)
		}
		_, err := pipeline.Exec(ctx)
		if err != nil || slices.ContainsFunc(replies, func(reply *redis.Cmd) bool { return reply.Val() != success }) {
			log.Fatal(err, replies)
		}
		trips[client] = append(trips[client], time.Since(began))
	}
	var group sync.WaitGroup
	began := time.Now()
	for client := range *clients {
		group.Go(func() {
			for time.Since(began) < *duration {
				roundTrip(client, "OK", func(key string) []any { return []any{"set", key, "v", "nx", "px", 60000} })
				roundTrip(client, int64(1), func(key string) []any { return []any{"evalsha", sha, 1, key, "v"} })
			}
		})
	}
	group.Wait()
	seconds, all := time.Since(began).Seconds(), slices.Concat(trips...)
	slices.Sort(all)
	fmt.Printf("%.0f %.2f\n", float64(len(all)**depth/2)/seconds, all[len(all)*99/100].Seconds()*1000)
}
