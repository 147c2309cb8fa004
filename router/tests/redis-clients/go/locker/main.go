// Command locker takes locks with redsync. The protocol is described in ../../lockers.py.
package main

import (
	"fmt"
	"os"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func main() {
	locks := redsync.New(goredis.NewPool(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1]})))
	var mutex *redsync.Mutex
	for {
		var verb, key string
		var millis int64
		_, err := fmt.Scanln(&verb, &key, &millis)
		if err != nil {
			return
		}
		done := true
		switch verb {
		case "lock":
			// By default a command may take only 5 % of the expiry, which is too little on a busy machine.
			expiry := redsync.WithExpiry(time.Duration(millis) * time.Millisecond)
			mutex = locks.NewMutex(key, expiry, redsync.WithTimeoutFactor(0.5))
			err = mutex.TryLock()
		case "extend":
			done, err = mutex.Extend()
		default:
			done, err = mutex.Unlock()
		}
		if done && err == nil {
			fmt.Println("yes")
		} else {
			fmt.Printf("no %q\n", fmt.Sprint(err))
		}
	}
}
