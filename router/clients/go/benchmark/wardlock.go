package main

import (
	"context"
	"errors"
	"strconv"

	wardlock "example.invalid/wardlock/router/clients/go"
)

type wardlockSystem struct{ *wardlock.Client }

func connectWardlock(ctx context.Context, address string, _ workload) (system, error) {
	return dialWardlock(ctx, address)
}

func dialWardlock(ctx context.Context, address string) (wardlockSystem, error) {
	client, err := wardlock.Dial(ctx, "http://"+address)
	return wardlockSystem{client}, err
}

func (wardlockSystem) library() string { return module("example.invalid/wardlock/router/clients/go") }

func (s wardlockSystem) put(ctx context.Context, path string, value []byte) error {
	_, err := s.Put(ctx, path, value)
	return err
}

func (s wardlockSystem) has(ctx context.Context, path string) (bool, error) {
	_, err := s.Get(ctx, path)
	if errors.Is(err, wardlock.ErrNoValue) {
		return false, nil
	}
	return err == nil, err
}

func (s wardlockSystem) register(ctx context.Context, service string, index int) error {
	_, err := s.Register(ctx, instance(service, index))
	return err
}

func instance(service string, index int) wardlock.Instance {
	return wardlock.Instance{Service: service, ID: strconv.Itoa(index), Address: instanceHost, Port: instancePort}
}

func (s wardlockSystem) prepare(ctx context.Context, w workload) (operation, error) {
	put := func(caller int) error { return s.put(ctx, w.path(caller, 0), w.value) }
	switch w.feature {
	case "lock":
		return func(caller int) error { return s.lock(ctx, w.name(caller, 0)) }, nil
	case "contend":
		return func(int) error { return s.lock(ctx, w.name(0, 0)) }, nil
	case "lock-set":
		return func(caller int) error {
			member := func(index int) wardlock.Member { return wardlock.Member{Name: w.name(caller, index)} }
			set, err := s.LockAll(ctx, items(w, member))
			if err != nil {
				return err
			}
			return set.Unlock()
		}, nil
	case "campaign":
		return func(caller int) error {
			leadership, err := s.Campaign(ctx, w.name(caller, 0), "candidate")
			if err != nil {
				return err
			}
			return leadership.Resign()
		}, nil
	case "session":
		return func(int) error {
			session, err := s.NewSession(ctx, wardlock.SessionOptions{})
			if err != nil {
				return err
			}
			return session.Close()
		}, nil
	case "register":
		return func(caller int) error {
			registration, err := s.Register(ctx, instance(w.name(caller, 0), 0))
			if err != nil {
				return err
			}
			return registration.Deregister()
		}, nil
	case "get":
		return func(caller int) error {
			value, err := s.Get(ctx, w.path(caller, 0))
			return expect(len(value.Data), len(w.value), err)
		}, nil
	case "put":
		return put, nil
	case "txn-put":
		return s.transaction(ctx, w, func(path string) wardlock.Op { return wardlock.OpPut(path, w.value) }), nil
	case "txn-get":
		return s.transaction(ctx, w, wardlock.OpGet), nil
	case "list":
		return func(int) error {
			paths, err := s.Paths(ctx, w.prefix)
			return expect(len(paths), w.count, err)
		}, nil
	case "cache":
		return func(int) error {
			cache, err := s.CacheValues(ctx, w.prefix)
			if err != nil {
				return err
			}
			defer cache.Close()
			value, _ := cache.Get(w.path(0, w.count-1))
			return expect(len(value.Data), len(w.value), nil)
		}, nil
	case "watch":
		return watchPuts(w, put, func() (watcher, error) { return s.watch(ctx, w.prefix) })
	case "lookup":
		return func(int) error {
			instances, err := s.Instances(ctx, w.name(0, 0))
			return expect(len(instances), w.count, err)
		}, nil
	}
	return nil, w.unknown()
}

func (s wardlockSystem) lock(ctx context.Context, name string) error {
	lock, err := s.Lock(ctx, name)
	if err != nil {
		return err
	}
	return lock.Unlock()
}

func (s wardlockSystem) transaction(ctx context.Context, w workload, op func(path string) wardlock.Op) operation {
	return func(caller int) error {
		ops := items(w, func(index int) wardlock.Op { return op(w.path(caller, index)) })
		result, err := s.Commit(ctx, wardlock.Txn{Then: ops})
		return expect(len(result.Values), w.count, err)
	}
}

func (s wardlockSystem) watch(ctx context.Context, prefix string) (watcher, error) {
	events, err := s.Watch(ctx, wardlock.Query{Kind: wardlock.KindConfig, Prefixes: []string{prefix}})
	return func() ([]byte, error) {
		event, err := events.Next(ctx)
		return event.Value.Data, err
	}, err
}
