package operator

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"example.invalid/wardlock/router/clients/go/wardlocktest"
)

func TestOneManagerRunsAtATime(t *testing.T) {
	// A manager without controllers needs nothing from Kubernetes.
	kubernetes := httptest.NewServer(http.NotFoundHandler())
	defer kubernetes.Close()
	server, events := wardlocktest.New(t), make(chan string, 10)
	start := func(identity string) (stop func()) {
		m, err := NewManager(&rest.Config{Host: kubernetes.URL}, server.Client(t), identity)
		if err == nil {
			err = m.Add(manager.RunnableFunc(func(ctx context.Context) error {
				events <- identity + " runs"
				<-ctx.Done()
				events <- identity + " stops"
				return nil
			}))
		}
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- m.Start(ctx) }()
		return func() {
			cancel()
			if err := <-result; err != nil {
				t.Error(err)
			}
		}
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

	stopA := start("a")
	expect("a runs")
	defer start("b")()
	time.Sleep(time.Second) // lets b try
	stopA()
	expect("a stops")
	expect("b runs")
}
