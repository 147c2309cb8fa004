package kubelock_test

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/kubelock"
	"example.invalid/wardlock/router/clients/go/wardlocktest"
)

func Example() {
	ctx := context.Background()
	client, err := wardlock.Dial(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock:          kubelock.New(client, "operators/billing", "eu-west/billing-0"),
		LeaseDuration: 15 * time.Second,
		RenewDeadline: 10 * time.Second,
		RetryPeriod:   2 * time.Second,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { fmt.Println("leading") },
			OnStoppedLeading: func() { log.Fatal("the leadership has ended") },
		},
	})
}

func TestLeadershipPassesOnAfterReleaseAndAfterFailure(t *testing.T) {
	t.Parallel()
	server, events := wardlocktest.New(t), make(chan string, 10)
	campaign := func(identity string, lease time.Duration) (*wardlock.Client, context.CancelFunc) {
		client := server.Client(t)
		ctx, cancel := context.WithCancel(t.Context())
		go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock:            kubelock.New(client, "operators/billing", identity),
			LeaseDuration:   lease,
			RenewDeadline:   lease / 2,
			RetryPeriod:     100 * time.Millisecond,
			ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(context.Context) { events <- identity + " leads" },
				OnStoppedLeading: func() {},
				OnNewLeader: func(leader string) {
					if leader != identity && leader != "" {
						events <- identity + " follows " + leader
					}
				},
			},
		})
		return client, cancel
	}
	expect := func(want string) {
		t.Helper()
		select {
		case got := <-events:
			if got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("no event, want %q", want)
		}
	}

	_, stopA := campaign("a", time.Hour)
	expect("a leads")
	clientB, _ := campaign("b", 10*time.Second)
	expect("b follows a")
	stopA()
	expect("b leads")
	campaign("c", time.Hour)
	expect("c follows b")
	clientB.Close()
	expect("c leads")
}

func TestOnlyOneOfTwoWritersSucceeds(t *testing.T) {
	ctx, client := t.Context(), wardlocktest.New(t).Client(t)
	a, b := kubelock.New(client, "election", "a"), kubelock.New(client, "election", "b")
	record := resourcelock.LeaderElectionRecord{HolderIdentity: "a", LeaseDurationSeconds: 15}

	if _, _, err := a.Get(ctx); !apierrors.IsNotFound(err) {
		t.Fatalf("Get without a record: %v", err)
	}
	if err := a.Update(ctx, record); err == nil {
		t.Fatal("Update has created a record")
	}
	if err := a.Create(ctx, record); err != nil {
		t.Fatal(err)
	}
	if err := b.Create(ctx, record); !apierrors.IsAlreadyExists(err) {
		t.Fatalf("second Create: %v", err)
	}
	got, before, err := b.Get(ctx)
	if err != nil || *got != record {
		t.Fatalf("Get = %+v, %v", got, err)
	}
	if err := a.Update(ctx, record); err != nil {
		t.Fatal(err)
	}
	if err := b.Update(ctx, record); !apierrors.IsConflict(err) {
		t.Fatalf("Update of an old version: %v", err)
	}
	if _, after, err := b.Get(ctx); err != nil || bytes.Equal(before, after) {
		t.Fatalf("a renewal within the same second is invisible: %s, %v", after, err)
	}

	if _, err := client.Put(ctx, "election", []byte(`{"limit":100}`)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := a.Get(ctx); err == nil || apierrors.IsNotFound(err) {
		t.Fatalf("Get of a foreign value would let a candidate overwrite it: %v", err)
	}
}

func TestALateRenewalDoesNotFailTheRelease(t *testing.T) {
	ctx, client := t.Context(), wardlocktest.New(t).Client(t)
	// A second process with the same identity is still someone else.
	a, twin := kubelock.New(client, "election", "a"), kubelock.New(client, "election", "a")
	if err := a.Create(ctx, resourcelock.LeaderElectionRecord{HolderIdentity: "a"}); err != nil {
		t.Fatal(err)
	}
	_, renewal, err := twin.Get(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Put(ctx, "election", renewal); err != nil {
		t.Fatal(err)
	}

	var released resourcelock.LeaderElectionRecord
	if err := twin.Update(ctx, released); !apierrors.IsConflict(err) {
		t.Fatalf("Update after someone else's write: %v", err)
	}
	if err := a.Update(ctx, released); err != nil {
		t.Fatalf("Update after its own write: %v", err)
	}
	if got, _, err := twin.Get(ctx); err != nil || got.HolderIdentity != "" {
		t.Fatalf("Get = %+v, %v", got, err)
	}
}
