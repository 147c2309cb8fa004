// Package kubelock stores the record of client-go's leader election in Wardlock instead of a Kubernetes Lease. An
// operator can thus have one leader across several Kubernetes clusters.
//
// Pass the result of [New] as Lock in a leaderelection.LeaderElectionConfig, or as
// LeaderElectionResourceLockInterface in the options of a controller-runtime manager.
//
// The election remains that of client-go, with its timing and without fencing tokens. If you are free to choose, use
// [wardlock.Client.Campaign].
package kubelock

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	wardlock "example.invalid/wardlock/router/clients/go"
)

var resource = schema.GroupResource{Group: "wardlock", Resource: "config"}

// A Lock keeps an election's record as JSON in a configuration path, and changes it by compare-and-swap.
type Lock struct {
	client   *wardlock.Client
	path     string
	identity string
	writer   string        // marks the records that this Lock writes
	version  atomic.Uint64 // the version that this candidate has last read or written
}

var _ resourcelock.Interface = (*Lock)(nil)

// New returns the lock of one candidate. All candidates use the same path, and each has an identity of its own.
func New(client *wardlock.Client, path, identity string) *Lock {
	return &Lock{client: client, path: path, identity: identity, writer: rand.Text()}
}

// Get returns the record and its bytes, or a NotFound error of Kubernetes.
func (l *Lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	stored, value, err := l.read(ctx)
	if err != nil {
		return nil, nil, err
	}
	l.version.Store(value.Version)
	return &stored.LeaderElectionRecord, value.Data, nil
}

func (l *Lock) read(ctx context.Context) (record, wardlock.Value, error) {
	var stored record
	value, err := l.client.Get(ctx, l.path)
	if errors.Is(err, wardlock.ErrNoValue) {
		err = apierrors.NewNotFound(resource, l.path)
	} else if err == nil && (json.Unmarshal(value.Data, &stored) != nil || stored.Write == 0) {
		err = fmt.Errorf("kubelock: the value of %q is not the record of an election", l.path)
	}
	return stored, value, err
}

// A record differs with every write. Candidates detect a renewal by comparing bytes, and the record's times alone have
// only whole seconds.
type record struct {
	resourcelock.LeaderElectionRecord
	Write  uint64 `json:"write"`
	Writer string `json:"writer"`
}

// Create writes the first record. It fails with an AlreadyExists error of Kubernetes if there is one.
func (l *Lock) Create(ctx context.Context, election resourcelock.LeaderElectionRecord) error {
	err := l.put(ctx, election, 0)
	if errors.Is(err, wardlock.ErrVersionMismatch) {
		return apierrors.NewAlreadyExists(resource, l.path)
	}
	return err
}

// Update replaces the record. It fails with a Conflict error of Kubernetes if someone else has changed the record
// since this lock last read or wrote it.
func (l *Lock) Update(ctx context.Context, election resourcelock.LeaderElectionRecord) error {
	version := l.version.Load()
	if version == 0 {
		return errors.New("kubelock: call Get or Create before Update")
	}
	err := l.put(ctx, election, version)
	if errors.Is(err, wardlock.ErrVersionMismatch) {
		// A renewal that was cancelled in flight can be applied after the next Get. It must not fail the release of
		// a leader that shuts down, or its successor waits for the whole lease.
		if stored, value, readErr := l.read(ctx); readErr == nil && stored.Writer == l.writer {
			err = l.put(ctx, election, value.Version)
		}
	}
	if errors.Is(err, wardlock.ErrVersionMismatch) {
		return apierrors.NewConflict(resource, l.path, err)
	}
	return err
}

func (l *Lock) put(ctx context.Context, election resourcelock.LeaderElectionRecord, expected uint64) error {
	data, err := json.Marshal(record{election, expected + 1, l.writer})
	if err != nil {
		return err
	}
	version, err := l.client.Put(ctx, l.path, data, wardlock.IfVersion(expected), wardlock.WithContentType("application/json"))
	if err == nil {
		l.version.Store(version)
	}
	return err
}

// RecordEvent does nothing, because there is no Kubernetes object that an event could refer to.
func (l *Lock) RecordEvent(string) {}

// Identity returns the identity of the candidate.
func (l *Lock) Identity() string { return l.identity }

// Describe returns the name of the lock for logs.
func (l *Lock) Describe() string { return "wardlock/" + l.path }
