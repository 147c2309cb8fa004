// Package kubelock stores the record of client-go's leader election in Wardlock instead of a Kubernetes Lease. An
// operator can thus have one leader across several Kubernetes clusters.
//
// Pass the result of [New] as Lock in a leaderelection.LeaderElectionConfig, or as
// LeaderElectionResourceLockInterface in the options of a controller-runtime manager.
//
// The election remains that of client-go, with its timing and without fencing tokens. If you are free to choose, use
// [wardlock.Client.Lead].
//
// A leader that is cut off is told to stop before its lease ends if RenewDeadline and RetryPeriod together are at most
// 80 % of LeaseDuration, as with the usual 10, 2 and 15 seconds. To that end, a write counts only if it is answered
// within a tenth of the lease, and within two seconds.
package kubelock

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	wardlock "example.invalid/wardlock/router/clients/go"
)

var resource = schema.GroupResource{Group: "wardlock", Resource: "config"}

// maxWriteTime limits the age of a write that counts, however long the lease is.
const maxWriteTime = 2 * time.Second

// A Lock keeps an election's record as JSON in a configuration path, and changes it by compare-and-swap.
type Lock struct {
	client   *wardlock.Client
	path     string
	identity string
	writer   string // marks the records that this Lock writes

	mu      sync.Mutex
	version uint64 // the version that this candidate has last read or written
	term    term
}

// A term is the state of this candidate's leadership. It is zero for a follower.
type term struct {
	renewed   time.Time // when the last write that counts was sent
	lease     time.Duration
	isRunning bool // client-go has started the leader's work, and has not stopped it
	inDoubt   bool // since that write, a call has failed or has shown another candidate's record
}

var _ resourcelock.Interface = (*Lock)(nil)

// New returns the lock of one candidate. All candidates use the same path, and each has an identity of its own.
func New(client *wardlock.Client, path, identity string) *Lock {
	return &Lock{client: client, path: path, identity: identity, writer: rand.Text()}
}

// Get returns the record and its bytes, or a NotFound error of Kubernetes.
func (l *Lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	_, term := l.state()
	ctx, cancel := term.limit(ctx)
	defer cancel()
	stored, value, err := l.read(ctx)
	if err != nil {
		return nil, nil, l.failed(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.version = value.Version; l.term.lease > 0 && stored.Writer != l.writer {
		l.term.inDoubt = true
	}
	return &stored.LeaderElectionRecord, value.Data, nil
}

func (l *Lock) state() (uint64, term) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.version, l.term
}

// failed notes the error of a call, and returns it.
func (l *Lock) failed(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term.isRunning && !errors.Is(err, context.Canceled) {
		l.term.inDoubt = true
	}
	return err
}

// limit ends a leader's call well before its lease. With ReleaseOnCancel, client-go calls Get and Update after it has
// failed to renew, and stops the leader's work only when they have returned.
func (t term) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	elapsed := since(t.renewed)
	if t.lease == 0 || elapsed > t.lease && !t.isRunning {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, max(t.lease-t.lease/5-elapsed, t.lease/50))
}

// since also counts the time for which the machine was suspended.
func since(t time.Time) time.Duration { return max(time.Since(t), time.Since(t.Round(0))) }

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
	version, term := l.state()
	if version == 0 {
		return errors.New("kubelock: call Get or Create before Update")
	}
	if election.HolderIdentity == "" {
		// client-go releases whichever record it has just read, even a successor's. And after a failed renewal it
		// releases while the leader's work is still running. The error is no Conflict, because it would retry that.
		if term.inDoubt {
			return errors.New("kubelock: the lease was not renewed, and is left to expire")
		}
		var cancel context.CancelFunc
		ctx, cancel = term.limit(ctx)
		defer cancel()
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
	write, lease := l.write, leaseOf(election)
	if _, term := l.state(); term.lease == 0 && lease > 0 {
		write = l.acquire
	}
	w := write(ctx, election, expected)
	if w.err != nil {
		return l.failed(w.err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.version, l.term = w.version, term{renewed: w.sent, lease: lease, isRunning: l.term.isRunning}
	return nil
}

// leaseOf returns the time for which a record keeps other candidates out.
func leaseOf(election resourcelock.LeaderElectionRecord) time.Duration {
	if election.HolderIdentity == "" {
		return 0
	}
	return time.Duration(election.LeaseDurationSeconds) * time.Second
}

type written struct {
	version uint64 // 0 unless the record is known to be stored
	sent    time.Time
	err     error
}

// write stores a record. client-go counts the lease from the answer and its rivals from the write, so a late success
// proves nothing: a rival may lead by now. Writing once more finds that out, and begins the lease anew.
func (l *Lock) write(ctx context.Context, election resourcelock.LeaderElectionRecord, expected uint64) (w written) {
	limit := min(leaseOf(election)/10, maxWriteTime)
	for range 2 {
		data, err := json.Marshal(record{election, expected + 1, l.writer})
		if err != nil {
			return written{err: err}
		}
		w.sent = time.Now()
		w.version, w.err = l.client.Put(ctx, l.path, data, wardlock.IfVersion(expected), wardlock.WithContentType("application/json"))
		if w.err != nil || limit == 0 || since(w.sent) <= limit {
			return w
		}
		expected = w.version
	}
	w.err = fmt.Errorf("kubelock: writing %q takes more than %v, which is too long for its lease", l.path, limit)
	return w
}

// acquire is the write of a candidate that does not lead yet. If ctx ends first, client-go releases nothing, so the
// write is finished and undone in the background.
func (l *Lock) acquire(ctx context.Context, election resourcelock.LeaderElectionRecord, expected uint64) written {
	if ctx.Err() != nil {
		return written{err: ctx.Err()}
	}
	result := make(chan written)
	go func() {
		background, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseOf(election))
		defer cancel()
		w := l.write(background, election, expected)
		select {
		case result <- w:
		case <-ctx.Done():
			if election.HolderIdentity = ""; w.version != 0 {
				l.write(background, election, w.version)
			}
		}
	}()
	select {
	case w := <-result:
		return w
	case <-ctx.Done():
		return written{err: ctx.Err()}
	}
}

// RecordEvent learns from client-go when the leader's work runs. It records nothing, because there is no Kubernetes
// object that an event could refer to.
func (l *Lock) RecordEvent(event string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch event {
	case "became leader":
		l.term.isRunning = true
	case "stopped leading":
		l.term = term{}
	}
}

// Identity returns the identity of the candidate.
func (l *Lock) Identity() string { return l.identity }

// Describe returns the name of the lock for logs.
func (l *Lock) Describe() string { return "wardlock/" + l.path }
