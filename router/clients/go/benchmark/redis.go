package main

import (
	"context"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

type redisSystem struct{ *redis.Client }

func connectRedis(ctx context.Context, address string, w workload) (system, error) {
	client := redis.NewClient(&redis.Options{Addr: address, PoolSize: w.callers})
	return redisSystem{client}, client.Ping(ctx).Err()
}

func (redisSystem) library() string { return module("github.com/go-redsync/redsync/v4") }

func (s redisSystem) prepare(ctx context.Context, w workload) (operation, error) {
	if w.feature != "lock" {
		return nil, w.unknown()
	}
	locks := redsync.New(goredis.NewPool(s.Client))
	return func(caller int) error {
		mutex := locks.NewMutex(w.name(caller, 0))
		if err := mutex.LockContext(ctx); err != nil {
			return err
		}
		_, err := mutex.UnlockContext(ctx)
		return err
	}, nil
}
