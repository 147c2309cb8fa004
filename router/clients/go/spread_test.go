package wardlock_test

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	wardlock "example.invalid/wardlock/router/clients/go"
)

// threeGateways starts gateways that answer with their index. The path /only/INDEX breaks the connection to the others,
// and the next call ends its connection in the way that is stored in endNext.
func threeGateways(t *testing.T) (addresses []string, endNext *atomic.Pointer[int]) {
	endNext = new(atomic.Pointer[int])
	for _, index := range []string{"0", "1", "2"} {
		server := gateway(t, func(c call) (int, string) {
			if status := endNext.Swap(nil); status != nil {
				return *status, ""
			}
			if strings.HasPrefix(c.Path, "/only/") && c.Path != "/only/"+index {
				return breaks, ""
			}
			return 200, index
		})
		server.Start()
		addresses = append(addresses, server.URL)
	}
	return addresses, endNext
}

func gatewayOf(client *wardlock.Client, path string) (index int) {
	if err := client.Call(ctx, "GET", path, nil, &index); err != nil {
		panic(err)
	}
	return index
}

func TestClientsSpreadUnlessTheyKeepTheListedOrder(t *testing.T) {
	addresses, _ := threeGateways(t)
	for _, test := range []struct {
		variable string
		inOrder  bool
		want     int
	}{{"", false, 3}, {"Random", false, 3}, {" LISTED\n", false, 1}, {"random", true, 1}} {
		t.Setenv("WARDLOCK_SERVER_ORDER", test.variable)
		counts := map[int]int{}
		for range 60 {
			client := must(wardlock.Dialer{InOrder: test.inOrder}.Dial(ctx, addresses...))
			counts[gatewayOf(client, "/")]++
			client.Close()
		}
		if len(counts) != test.want || counts[0] == 0 {
			t.Errorf("%+v: the clients split as %v", test, counts)
		}
	}
	t.Setenv("WARDLOCK_SERVER_ORDER", "nearest")
	is(t, errorOf(wardlock.Dial(ctx, addresses...)), wardlock.ErrInvalid)
}

func TestOnlyAGatewayThatHasJustFailedComesLast(t *testing.T) {
	t.Parallel()
	addresses, endNext := threeGateways(t)
	client := connect(t, wardlock.Dialer{InOrder: true}, addresses...)
	var got []int
	for _, status := range []int{goesAway, breaks, breaks, breaks, goesAway} {
		endNext.Store(&status)
		got = append(got, gatewayOf(client, "/"))
	}
	if got = append(got, gatewayOf(client, "/only/2")); !slices.Equal(got, []int{0, 1, 0, 1, 0, 2}) {
		t.Fatalf("the client has used the gateways %v", got)
	}
}

// A lines is a log that a test can wait for.
type lines chan string

func (l lines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestAPlannedCloseIsNoFailure(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	log, events := make(lines, 100), make(chan wardlock.ClientEventType, 100)
	dialer := wardlock.Dialer{Logger: slog.New(slog.NewTextHandler(log, nil)), OnEvent: func(e wardlock.ClientEvent) { events <- e.Type }}
	client := dial(t, dialer, gateway(t, func(c call) (int, string) {
		if c.userAgent != "wardlock-go" {
			t.Errorf("the user agent is %q", c.userAgent)
		}
		if attempts.Add(1) == 1 {
			// This is longer than a call goes on without service.
			time.AfterFunc(5100*time.Millisecond, func() { c.conn.Close(websocket.StatusGoingAway, "") })
			return staysOpen, ""
		}
		return 200, "{}"
	}))
	is(t, client.Call(ctx, "GET", "/watch?wait=30", nil, nil))
	if receive(t, events); receive(t, events) != wardlock.EventConnected || len(log) > 0 {
		t.Fatal("the client has reported a retry, or logged a warning")
	}
}

func TestAGatewayThatClosesEachSocketIsNotFlooded(t *testing.T) {
	t.Parallel()
	var sockets atomic.Int32
	closing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sockets.Add(1)
		if conn, err := websocket.Accept(w, r, nil); err == nil {
			conn.Close(websocket.StatusGoingAway, "")
		}
	}))
	defer closing.Close()
	err := errorOf(wardlock.Dial(within(t, 500*time.Millisecond), closing.URL))
	if !errors.Is(err, wardlock.ErrUnavailable) || sockets.Load() > 51 {
		t.Fatalf("%d sockets in half a second, and then %v", sockets.Load(), err)
	}
	connect(t, wardlock.Dialer{InOrder: true}, closing.URL, server.URL)
}
