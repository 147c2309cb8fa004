// Command bsm takes locks with bsm/redislock. The protocol is described in ../../lockers.py.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	locks := redislock.New(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1]}))
	var lock *redislock.Lock
	for {
		var verb, key string
		var millis int64
		_, err := fmt.Scanln(&verb, &key, &millis)
		if err != nil {
			return
		}
		expiry := time.Duration(millis) * time.Millisecond
		switch verb {
		case "lock":
			// A second key covers the scripts' loops.
			lock, err = locks.ObtainMulti(ctx, []string{key + ":second", key}, expiry, &redislock.Options{Metadata: "ci"})
		case "extend":
			if err = lock.Refresh(ctx, expiry, nil); err == nil {
				expiry, err = lock.TTL(ctx)
			}
		default:
			err = lock.Release(ctx)
		}
		if err == nil && expiry > 0 {
			fmt.Println("yes")
		} else {
			fmt.Printf("no %q\n", fmt.Sprint(err))
		}
	}
}
