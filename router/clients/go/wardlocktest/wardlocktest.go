// Package wardlocktest starts a real Wardlock cluster for tests.
//
// It runs the program that $WARDLOCK_BINARY names, or else wardlock from $PATH. The cluster has one node, starts in
// about a second, and stops even if the test process dies. Give each test its own, so that it finds no values and no
// job records of another test:
//
//	func TestCheckout(t *testing.T) {
//		client := wardlocktest.New(t).Client(t)
//		...
//	}
//
// If $WARDLOCK_TEST_SERVER has the URL of a running "wardlock dev", all tests share that cluster and its data instead.
package wardlocktest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/internal/testhook"
)

// timeout limits the start, the stop and Lose. It is generous, because tests often run on busy machines.
const timeout = time.Minute

// A Server is a running cluster.
type Server struct {
	// URL is the address of the gateway.
	URL string

	stop func() error
}

// New starts a cluster that stops at the end of the test.
func New(t testing.TB) *Server {
	t.Helper()
	server, err := Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server
}

// Start starts a cluster that runs until [Server.Close]. It is for code without a [testing.TB], such as an example.
func Start() (*Server, error) {
	if url := os.Getenv("WARDLOCK_TEST_SERVER"); url != "" {
		return &Server{URL: url, stop: func() error { return nil }}, nil
	}
	binary := cmp.Or(os.Getenv("WARDLOCK_BINARY"), "wardlock")
	cmd := exec.Command(binary, "dev", "--nodes", "1", "--listen-http", "127.0.0.1:0", "--exit-with-stdin")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("wardlocktest: add wardlock to PATH, or set WARDLOCK_BINARY to its path: %w", err)
	}
	killLater := func() *time.Timer { return time.AfterFunc(timeout, func() { cmd.Process.Kill() }) }
	stop := sync.OnceValue(func() error {
		defer killLater().Stop()
		stdin.Close()
		io.Copy(io.Discard, stdout)
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("wardlocktest: %s dev: %w\n%s", binary, err, &stderr)
		}
		return nil
	})

	defer killLater().Stop()
	line, _ := bufio.NewReader(stdout).ReadString('\n')
	url, ok := strings.CutPrefix(strings.TrimSpace(line), "Wardlock is ready at ")
	if !ok {
		return nil, errors.Join(fmt.Errorf("wardlocktest: %s did not start, and printed %q", binary, line), stop())
	}
	return &Server{URL: url, stop: stop}, nil
}

// Client returns a new client of the cluster, which is closed at the end of the test. That also frees the locks that
// the test has not released. The client sends no token, whatever the environment says.
func (s *Server) Client(t testing.TB) *wardlock.Client {
	t.Helper()
	noToken := func(context.Context) (string, error) { return "", nil }
	client, err := wardlock.Dialer{ClientID: "test", Token: noToken}.Dial(context.Background(), s.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { testhook.End(client) })
	return client
}

// A Guard is a lock, a set, a leadership or a registration.
type Guard interface{ State() wardlock.State }

// Lose takes a guard away in the cluster, as an operator would, and returns when the guard reports the loss. Other
// holders of the lock keep it. Lose can be called from any goroutine.
func Lose(t testing.TB, guard Guard) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := testhook.Break(ctx, guard); err != nil {
		t.Errorf("wardlocktest: cannot make the guard lost: %v", err)
	}
}

// Close stops the cluster and deletes its data.
func (s *Server) Close() error { return s.stop() }
