package kubelock_test

import (
	"context"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"example.invalid/wardlock/router/clients/go/internal/relay"
	"example.invalid/wardlock/router/clients/go/kubelock"
	"example.invalid/wardlock/router/clients/go/wardlocktest"
)

// rivals returns two candidates, and the network of the first.
func rivals(t *testing.T) (a, b *kubelock.Lock, network *relay.Relay) {
	t.Parallel()
	server := wardlocktest.New(t)
	network = relay.New(t, server.URL)
	relayed := wardlocktest.Server{URL: network.URL}
	return kubelock.New(relayed.Client(t), "election", "a"), kubelock.New(server.Client(t), "election", "b"), network
}

func heldBy(identity string, seconds int) resourcelock.LeaderElectionRecord {
	return resourcelock.LeaderElectionRecord{HolderIdentity: identity, LeaseDurationSeconds: seconds}
}

func awaitHolder(t *testing.T, lock *kubelock.Lock, identity string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if got, _, err := lock.Get(t.Context()); err == nil && got.HolderIdentity == identity {
			return
		}
	}
	t.Fatalf("timed out waiting for the holder %q", identity)
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestALateSuccessCountsOnlyIfNobodyHasTakenOver(t *testing.T) {
	t.Parallel()
	for name, takesOver := range map[string]bool{"taken over": true, "still ours": false} {
		t.Run(name, func(t *testing.T) {
			a, b, network := rivals(t)
			network.HoldResponses.Store(true)
			result := make(chan error)
			go func() { result <- a.Create(t.Context(), heldBy("a", 60)) }()
			awaitHolder(t, b, "a")
			if time.Sleep(2100 * time.Millisecond); takesOver {
				ok(t, b.Update(t.Context(), heldBy("b", 60)))
			}
			network.HoldResponses.Store(false)
			if err := <-result; (err != nil) != takesOver {
				t.Fatalf("Create: %v", err)
			}
		})
	}
}

func TestALeaderThatIsCutOffStopsWithinItsLease(t *testing.T) {
	a, _, network := rivals(t)
	const lease = 12 * time.Second
	worked := make(chan time.Duration, 1)
	leaderelection.RunOrDie(t.Context(), leaderelection.LeaderElectionConfig{
		Lock: a, LeaseDuration: lease, RenewDeadline: 8 * time.Second, RetryPeriod: time.Second, ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(ctx context.Context) {
				network.HoldRequests.Store(true)
				cutOff := time.Now()
				<-ctx.Done()
				worked <- time.Since(cutOff)
			},
			OnStoppedLeading: func() {},
		},
	})
	if worked := <-worked; worked >= lease {
		t.Fatalf("the leader has worked for %v without a renewal", worked)
	}
}

func TestAReleaseLeavesASuccessorAlone(t *testing.T) {
	a, b, _ := rivals(t)
	ok(t, a.Create(t.Context(), heldBy("a", 60)))
	awaitHolder(t, b, "a")
	ok(t, b.Update(t.Context(), heldBy("b", 60)))
	awaitHolder(t, a, "b")
	if err := a.Update(t.Context(), heldBy("", 1)); err == nil || apierrors.IsConflict(err) {
		t.Fatalf("the release: %v", err)
	}
}

func TestALeaseIsNotReleasedUnderRunningWork(t *testing.T) {
	a, _, _ := rivals(t)
	ok(t, a.Create(t.Context(), heldBy("a", 60)))
	a.RecordEvent("became leader")
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if a.Update(expired, heldBy("a", 60)) == nil {
		t.Fatal("a renewal has succeeded after its deadline")
	}
	if err := a.Update(t.Context(), heldBy("", 1)); err == nil || apierrors.IsConflict(err) {
		t.Fatalf("the release: %v", err)
	}
}

func TestACancelledCandidateLeavesNoLease(t *testing.T) {
	a, b, network := rivals(t)
	network.HoldResponses.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error)
	go func() { result <- a.Create(ctx, heldBy("a", 3600)) }()
	awaitHolder(t, b, "a")
	if cancel(); <-result == nil {
		t.Fatal("Create has succeeded without an answer")
	}
	network.HoldResponses.Store(false)
	awaitHolder(t, b, "")
}
