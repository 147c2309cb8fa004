package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

// etcdSystem uses the recipes of etcd's own library. All callers share one session, unless they compete for a lock.
type etcdSystem struct {
	client   *etcd.Client
	sessions []*concurrency.Session
}

func connectEtcd(ctx context.Context, address string, w workload) (system, error) {
	return dialEtcd(ctx, address, w.sessions())
}

func dialEtcd(ctx context.Context, address string, sessions int) (etcdSystem, error) {
	client, err := etcd.New(etcd.Config{Endpoints: []string{address}})
	if err != nil {
		return etcdSystem{}, err
	}
	s := etcdSystem{client, make([]*concurrency.Session, sessions)}
	// Without a deadline, the client would wait forever for a server that is down.
	granting, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return s, forEach(sessions, 1, func(caller, _ int) error {
		lease, err := client.Grant(granting, 60)
		if err == nil {
			s.sessions[caller], err = concurrency.NewSession(client, concurrency.WithLease(lease.ID))
		}
		return err
	})
}

func (etcdSystem) library() string { return module("go.etcd.io/etcd/client/v3") }

func (s etcdSystem) Close() error {
	err := forEach(len(s.sessions), 1, func(caller, _ int) error { return s.sessions[caller].Close() })
	return errors.Join(err, s.client.Close())
}

func (s etcdSystem) put(ctx context.Context, path string, value []byte) error {
	_, err := s.client.Put(ctx, path, string(value))
	return err
}

func (s etcdSystem) has(ctx context.Context, path string) (bool, error) {
	response, err := s.client.Get(ctx, path, etcd.WithCountOnly())
	return err == nil && response.Count > 0, err
}

func (s etcdSystem) register(ctx context.Context, service string, index int) error {
	manager, err := endpoints.NewManager(s.client, service)
	if err != nil {
		return err
	}
	return manager.AddEndpoint(ctx, endpointKey(service, index), endpoint, etcd.WithLease(s.sessions[0].Lease()))
}

var endpoint = endpoints.Endpoint{Addr: fmt.Sprintf("%s:%d", instanceHost, instancePort)}

func endpointKey(service string, index int) string { return fmt.Sprintf("%s/%d", service, index) }

func (s etcdSystem) prepare(ctx context.Context, w workload) (operation, error) {
	// The library takes a value as a string, so its callers have one already.
	value := string(w.value)
	put := func(caller int) error {
		_, err := s.client.Put(ctx, w.path(caller, 0), value)
		return err
	}
	switch w.feature {
	case "lock", "lock-set":
		return func(caller int) error { return lockAll(ctx, s.sessions[0], w, caller) }, nil
	case "contend":
		return func(caller int) error { return lockAll(ctx, s.sessions[caller], w, 0) }, nil
	case "campaign":
		return func(caller int) error {
			election := concurrency.NewElection(s.sessions[0], w.name(caller, 0))
			if err := election.Campaign(ctx, "candidate"); err != nil {
				return err
			}
			return election.Resign(ctx)
		}, nil
	case "session":
		return func(int) error {
			session, err := concurrency.NewSession(s.client)
			if err != nil {
				return err
			}
			return session.Close()
		}, nil
	case "register":
		return func(caller int) error {
			if err := s.register(ctx, w.name(caller, 0), 0); err != nil {
				return err
			}
			manager, err := endpoints.NewManager(s.client, w.name(caller, 0))
			if err != nil {
				return err
			}
			return manager.DeleteEndpoint(ctx, endpointKey(w.name(caller, 0), 0))
		}, nil
	case "get":
		return func(caller int) error {
			response, err := s.client.Get(ctx, w.path(caller, 0))
			if err != nil {
				return err
			}
			return expect(len(response.Kvs), 1, nil)
		}, nil
	case "put":
		return put, nil
	case "txn-put":
		return s.transaction(ctx, w, func(path string) etcd.Op { return etcd.OpPut(path, value) }), nil
	case "txn-get":
		return s.transaction(ctx, w, func(path string) etcd.Op { return etcd.OpGet(path) }), nil
	case "list":
		return func(int) error { return s.list(ctx, w) }, nil
	case "cache":
		return func(int) error { return s.startCache(ctx, w) }, nil
	case "watch":
		return watchPuts(w, put, func() (watcher, error) { return s.watch(ctx, w.prefix), nil })
	case "lookup":
		manager, err := endpoints.NewManager(s.client, w.name(0, 0))
		return func(int) error {
			instances, err := manager.List(ctx)
			return expect(len(instances), w.count, err)
		}, err
	}
	return nil, w.unknown()
}

// lockAll takes a caller's locks in order, because etcd has no recipe for a set.
func lockAll(ctx context.Context, session *concurrency.Session, w workload, caller int) error {
	mutexes := items(w, func(index int) *concurrency.Mutex { return concurrency.NewMutex(session, w.name(caller, index)) })
	for _, mutex := range mutexes {
		if err := mutex.Lock(ctx); err != nil {
			return err
		}
	}
	for _, mutex := range mutexes {
		if err := mutex.Unlock(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s etcdSystem) list(ctx context.Context, w workload) error {
	response, err := s.client.Get(ctx, w.prefix, etcd.WithPrefix(), etcd.WithKeysOnly())
	if err != nil {
		return err
	}
	paths := make([]string, len(response.Kvs))
	for index, entry := range response.Kvs {
		paths[index] = string(entry.Key)
	}
	return expect(len(paths), w.count, nil)
}

func (s etcdSystem) transaction(ctx context.Context, w workload, op func(path string) etcd.Op) operation {
	return func(caller int) error {
		ops := items(w, func(index int) etcd.Op { return op(w.path(caller, index)) })
		response, err := s.client.Txn(ctx).Then(ops...).Commit()
		if err != nil {
			return err
		}
		return expect(len(response.Responses), w.count, nil)
	}
}

// startCache reads the prefix into a map, and watches it from that revision.
func (s etcdSystem) startCache(ctx context.Context, w workload) error {
	response, err := s.client.Get(ctx, w.prefix, etcd.WithPrefix())
	if err != nil {
		return err
	}
	values := make(map[string][]byte, len(response.Kvs))
	for _, entry := range response.Kvs {
		values[string(entry.Key)] = entry.Value
	}
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	s.client.Watch(watching, w.prefix, etcd.WithPrefix(), etcd.WithRev(response.Header.Revision+1))
	return expect(len(values), w.count, nil)
}

func (s etcdSystem) watch(ctx context.Context, prefix string) watcher {
	responses := s.client.Watch(ctx, prefix, etcd.WithPrefix())
	return func() ([]byte, error) {
		response := <-responses
		if err := expect(len(response.Events), 1, response.Err()); err != nil {
			return nil, err
		}
		return response.Events[0].Kv.Value, nil
	}
}
