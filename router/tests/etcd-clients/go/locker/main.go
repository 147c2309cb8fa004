// Command locker uses the Mutex or the Election of etcd's Go client. The protocol is described in ../../lockers.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	briefly  = 500 * time.Millisecond
	patience = 90 * time.Second
)

// A hold has either a mutex or an election.
type hold struct {
	session  *concurrency.Session
	mutex    *concurrency.Mutex
	election *concurrency.Election
}

type locker struct {
	client *etcd.Client
	elects bool
	held   map[string]hold
}

func main() {
	// Without a DialTimeout, a session ends if its first keep-alive takes 5 seconds.
	config := etcd.Config{Endpoints: []string{"localhost:" + os.Args[2]}, DialTimeout: patience, Logger: zap.NewNop()}
	if token := os.Getenv("LOCKER_TOKEN"); token != "" {
		tls, err := transport.TLSInfo{TrustedCAFile: os.Getenv("LOCKER_CA")}.ClientConfig()
		if err != nil {
			log.Fatal(err)
		}
		config.TLS, config.Username, config.Password = tls, "ci", token
	}
	client, err := etcd.New(config)
	if err != nil {
		log.Fatal(err)
	}
	l := locker{client, os.Args[1] == "election", map[string]hold{}}
	for {
		var verb, key string
		var millis int
		if _, err := fmt.Scanln(&verb, &key, &millis); err != nil {
			return
		}
		if fences, err := l.do(verb, key, millis); err != nil {
			fmt.Printf("no %q\n", err)
		} else {
			fmt.Println("yes", fences)
		}
	}
}

func (l locker) do(verb, key string, millis int) (fences string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	switch verb {
	case "lock":
		return l.lock(key, millis, briefly)
	case "wait":
		return l.lock(key, millis, patience)
	case "extend":
		err = l.held[key].extend(ctx, strconv.Itoa(millis))
	case "unlock":
		err = l.held[key].unlock(ctx)
		delete(l.held, key)
	case "observe":
		err = l.observe(ctx, key, strconv.Itoa(millis))
	default:
		_, err = l.client.Put(ctx, key, "value")
	}
	return "", err
}

func (l locker) lock(key string, millis int, wait time.Duration) (string, error) {
	session, err := concurrency.NewSession(l.client, concurrency.WithTTL(millis/1000))
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	h := hold{session: session}
	var revision int64
	if l.elects {
		h.election = concurrency.NewElection(session, key)
		err = h.election.Campaign(ctx, "candidate")
		revision = h.election.Rev()
	} else {
		h.mutex = concurrency.NewMutex(session, key)
		err = h.mutex.Lock(ctx)
		revision = h.mutex.Header().GetRevision()
	}
	if err != nil {
		return "", errors.Join(err, session.Close())
	}
	l.held[key] = h
	return fmt.Sprint("token=", revision), nil
}

func (l locker) observe(ctx context.Context, key, value string) error {
	session, err := concurrency.NewSession(l.client)
	if err != nil {
		return err
	}
	defer session.Close()
	for leader := range concurrency.NewElection(session, key).Observe(ctx) {
		if string(leader.Kvs[0].Value) == value {
			return nil
		}
	}
	return errors.New("the observer has ended")
}

func (h hold) extend(ctx context.Context, value string) error {
	if h.session.Ctx().Err() != nil {
		return concurrency.ErrSessionExpired
	}
	client := h.session.Client()
	if _, err := client.KeepAliveOnce(ctx, h.session.Lease()); err != nil {
		return err
	}
	if h.election != nil {
		return h.election.Proclaim(ctx, value)
	}
	owns, err := client.Txn(ctx).If(h.mutex.IsOwner()).Commit()
	if err == nil && !owns.Succeeded {
		return errors.New("not the owner")
	}
	return err
}

func (h hold) unlock(ctx context.Context) error {
	// Revoking the lease would hide an unlock that has no effect.
	defer h.session.Orphan()
	if h.election != nil {
		return h.election.Resign(ctx)
	}
	return h.mutex.Unlock(ctx)
}
