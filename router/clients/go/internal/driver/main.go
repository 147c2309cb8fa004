// Driver lets the clients' test suite control the Go client. The protocol is in router/clients/suite/src/driver.rs.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
)

type command struct {
	ID, Of, Guard                    int
	Op, Name, Path, Value, Candidate string
	Addresses, Names                 []string
	ClientID, Certs, TokenFile       string
	Service, Instance, Address       string
	Prefix, Since, From, To          string
	Kind                             wardlock.Kind
	Mode                             wardlock.Mode
	TTLMs, LeaseMs, Permits, Port    int
	WaitMs                           *int
	Hierarchy, Spawned               bool
	Nested                           string
	Health                           wardlock.Health
	Priority, DeadlineMs, WorkMs     int
	RunMs, StopMs, AtLeastMs         int
	AtMostMs, StopTimeoutMs          int
	Closes, Fails, InOrder           bool
	Version                          uint64
	ExpectedVersion                  *uint64
}

type object = map[string]any

type guard interface {
	Context() context.Context
	State() wardlock.State
}

var (
	handles, cancels sync.Map
	output           = make(chan object)
)

func main() {
	go func() {
		for encoder := json.NewEncoder(os.Stdout); ; {
			encoder.Encode(<-output)
		}
	}()
	for decoder := json.NewDecoder(os.Stdin); ; {
		var c command
		if decoder.Decode(&c) != nil {
			return
		}
		ctx, cancel := context.WithCancel(context.Background())
		cancels.Store(c.ID, cancel)
		go func() {
			defer cancels.Delete(c.ID)
			defer cancel()
			ok, err := c.run(ctx)
			if e := new(wardlock.Error); errors.As(err, &e) {
				output <- object{"id": c.ID, "error": e.Code, "message": err.Error()}
			} else if err != nil {
				panic(err)
			} else {
				output <- object{"id": c.ID, "ok": ok}
			}
		}()
	}
}

func handle[T any](id int) T {
	stored, _ := handles.Load(id)
	value, _ := stored.(T)
	return value
}

func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }

func (c command) run(ctx context.Context) (object, error) {
	client := handle[*wardlock.Client](c.Of)
	if c.Op == "lock" || c.Op == "lockAll" || c.Op == "campaign" {
		return c.acquire(ctx, client)
	}
	if c.Op == "run" || c.Op == "lead" || c.Op == "once" {
		return c.guarded(ctx, client)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	switch c.Op {
	case "connect":
		dialer := wardlock.Dialer{ClientID: c.ClientID, TTL: ms(c.TTLMs), Certs: c.Certs, TokenFile: c.TokenFile}
		dialer.Logger = slog.With("client", c.ClientID)
		dialer.StopTimeout = ms(c.StopTimeoutMs)
		dialer.InOrder = c.InOrder
		client, err := dialer.Dial(ctx, c.Addresses...)
		handles.Store(c.ID, client)
		return object{}, err
	case "order":
		return c.order(client), nil
	case "setHealth":
		return object{}, handle[*wardlock.Registration](c.Of).SetHealth(ctx, c.Health)
	case "resetJob":
		return object{}, client.ResetJob(ctx, c.Name)
	case "close":
		return object{}, client.Close()
	case "state":
		return object{"state": handle[guard](c.Of).State().String()}, nil
	case "renew":
		return object{}, handle[*wardlock.Lock](c.Of).Renew(ctx, ms(c.LeaseMs))
	case "proclaim":
		return object{}, handle[*wardlock.Leadership](c.Of).Proclaim(ctx, c.Value)
	case "unlock":
		switch held := handle[any](c.Of).(type) {
		case *wardlock.Leadership:
			return object{}, held.Resign()
		case *wardlock.Registration:
			return object{}, held.Deregister()
		case interface{ Unlock() error }:
			return object{}, held.Unlock()
		}
	case "cancel":
		if cancel, ok := cancels.Load(c.Of); ok {
			cancel.(context.CancelFunc)()
		}
		return object{}, nil
	case "leader":
		leader, err := client.Leader(ctx, c.Name)
		if errors.Is(err, wardlock.ErrNoLeader) {
			return object{"leader": nil}, nil
		}
		return object{"leader": leader.ID}, err
	case "put", "edit":
		var options []wardlock.WriteOption
		if c.ExpectedVersion != nil {
			options = append(options, wardlock.IfVersion(*c.ExpectedVersion))
		}
		version, err := client.Put(ctx, c.Path, []byte(c.Value), options...)
		return object{"version": version}, err
	case "get":
		value, err := client.Get(ctx, c.Path)
		if errors.Is(err, wardlock.ErrNoValue) {
			return object{"value": nil, "version": 0}, nil
		}
		return object{"value": string(value.Data), "version": value.Version}, err
	case "snapshot":
		snapshot, err := client.Snapshot(ctx, c.Prefix)
		return object{"entries": texts(snapshot.Values), "token": snapshot.Token}, err
	case "copy":
		return c.copy(ctx, client)
	case "audit":
		return object{}, c.audit(ctx, client)
	case "delete":
		return object{}, client.Delete(ctx, c.Path)
	case "txn":
		txn := wardlock.Txn{
			If:   []wardlock.Condition{wardlock.VersionIs(c.Path, c.Version)},
			Then: []wardlock.Op{wardlock.OpPut(c.Path, []byte(c.Value))},
		}
		if lock := handle[*wardlock.Lock](c.Guard); lock != nil {
			txn.If = append(txn.If, lock.StillHeld())
		}
		result, err := client.Commit(ctx, txn)
		return object{"succeeded": result.Succeeded}, err
	case "register":
		instance := wardlock.Instance{Service: c.Service, ID: c.Instance, Address: c.Address, Port: c.Port, Health: c.Health}
		registration, err := client.Register(ctx, instance)
		if err == nil {
			c.keep(registration)
		}
		return object{}, err
	case "instances":
		instances, err := client.Instances(ctx, c.Service)
		ids := []string{}
		for _, instance := range instances {
			ids = append(ids, instance.ID)
		}
		return object{"instances": ids}, err
	case "watch":
		watcher, err := client.Watch(ctx, wardlock.Query{Kind: c.Kind, Prefixes: []string{c.Prefix}, Since: c.Since})
		if err == nil {
			go c.follow(watcher)
		}
		return object{}, err
	case "cache":
		return object{}, c.cache(ctx, client)
	case "view":
		return handle[func() object](c.Of)(), nil
	}
	return nil, fmt.Errorf("unknown command %+v", c)
}

func (c command) acquire(ctx context.Context, client *wardlock.Client) (object, error) {
	lock, lockAll := client.Lock, client.LockAll
	if c.WaitMs != nil && *c.WaitMs == 0 {
		lock, lockAll = client.TryLock, client.TryLockAll
	} else if c.WaitMs != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, ms(*c.WaitMs))
		defer cancel()
	}
	options := []wardlock.Option{wardlock.WithMode(c.Mode), wardlock.WithPriority(c.Priority)}
	if c.Hierarchy {
		options = append(options, wardlock.Hierarchy())
	}
	if c.Permits > 0 {
		options = append(options, wardlock.WithPermits(c.Permits))
	}
	if c.LeaseMs > 0 {
		options = append(options, wardlock.WithLease(ms(c.LeaseMs)))
	}
	var members []wardlock.Member
	for _, name := range c.Names {
		members = append(members, wardlock.Member{Name: name})
	}
	var held guard
	var err error
	switch c.Op {
	case "lock":
		held, err = lock(ctx, c.Name, options...)
	case "lockAll":
		held, err = lockAll(ctx, members, options...)
	case "campaign":
		held, err = client.Campaign(ctx, c.Name, c.Candidate)
	}
	if err != nil {
		return nil, err
	}
	c.keep(held)
	if set, ok := held.(*wardlock.LockSet); ok {
		return object{"tokens": set.Tokens()}, nil
	}
	return object{"token": held.(interface{ Token() uint64 }).Token()}, nil
}

// keep makes a guard known to later commands, and reports its end.
func (c command) keep(held guard) {
	handles.Store(c.ID, held)
	context.AfterFunc(held.Context(), func() { output <- object{"id": c.ID, "event": "lost"} })
}

func (c command) follow(watcher *wardlock.Watcher) {
	for {
		event, err := watcher.Next(context.Background())
		switch {
		case errors.Is(err, wardlock.ErrClosed):
			return
		case errors.Is(err, wardlock.ErrCompacted), errors.Is(err, wardlock.ErrRestored):
			output <- object{"id": c.ID, "event": "gap"}
		case err != nil:
			slog.Error("the watch has ended", "id", c.ID, "error", err)
			return
		case event.Kind == wardlock.KindConfig:
			line := object{"id": c.ID, "event": event.Type, "name": event.Name, "version": event.Value.Version}
			if event.Type == "put" && !event.Value.Forgotten {
				line["value"] = string(event.Value.Data)
			}
			output <- line
		default:
			output <- object{"id": c.ID, "event": event.Type, "name": event.Name, "token": event.Token}
		}
	}
}

func (c command) cache(ctx context.Context, client *wardlock.Client) error {
	switch c.Kind {
	case wardlock.KindConfig:
		cache, err := client.CacheValues(ctx, c.Prefix)
		handles.Store(c.ID, view(cache, func(entries object, path string, value wardlock.Value) {
			entries[path] = string(value.Data)
		}))
		return err
	case wardlock.KindLock:
		cache, err := client.CacheLocks(ctx, c.Prefix)
		handles.Store(c.ID, view(cache, func(entries object, name string, holders []wardlock.Holder) {
			entries[name] = holders[len(holders)-1].Token
		}))
		return err
	default:
		cache, err := client.CacheServices(ctx, c.Prefix)
		handles.Store(c.ID, view(cache, func(entries object, service string, instances []wardlock.Instance) {
			for _, instance := range instances {
				entries[service+"/"+instance.ID] = instance.Port
			}
		}))
		return err
	}
}

func view[T any](cache *wardlock.Cache[T], add func(object, string, T)) func() object {
	return func() object {
		age, entries := cache.Age(), object{}
		for name, entry := range cache.Snapshot() {
			add(entries, name, entry)
		}
		return object{"entries": entries, "ageMs": age.Milliseconds()}
	}
}
