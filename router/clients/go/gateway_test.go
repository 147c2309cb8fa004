package wardlock_test

// These tests use a scripted gateway, for answers that a real one gives only in rare cases.

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	wardlock "example.invalid/wardlock/router/clients/go"
)

type call struct {
	ID                uint64
	Body              json.RawMessage
	Method, Path, Key string
	Abandon           bool
	token, userAgent  string
	conn              *websocket.Conn
}

// more sends answers after which the call stays in flight.
func (c call) more(bodies ...string) {
	for _, body := range bodies {
		wsjson.Write(ctx, c.conn, []any{map[string]any{"id": c.ID, "status": 200, "more": true, "body": json.RawMessage(body)}})
	}
}

// In place of a status, a script can end the connection in two ways, or leave the call open.
const (
	staysOpen = -1
	breaks    = 0
	goesAway  = int(websocket.StatusGoingAway)
)

// gateway answers each call with the status and body from script.
func gateway(t *testing.T, script func(call) (int, string)) *httptest.Server {
	return gatewayWithAbandons(t, func(uint64) {}, script)
}

// gatewayWithAbandons also reports the id of each call that the client gives up.
func gatewayWithAbandons(t *testing.T, abandoned func(id uint64), script func(call) (int, string)) *httptest.Server {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn := must(websocket.Accept(w, r, nil))
		defer conn.CloseNow()
		for {
			var calls []call
			_, message, err := conn.Read(ctx)
			if text, _, _ := bytes.Cut(message, []byte{0}); err != nil || json.Unmarshal(text, &calls) != nil {
				return
			}
			for _, c := range calls {
				if c.Abandon {
					abandoned(c.ID)
					continue
				} else if c.Path == "" { // a report of failures gets no answer
					continue
				}
				status, body := 200, "{}"
				c.userAgent, c.conn = r.UserAgent(), conn
				if c.token = r.Header.Get("Authorization"); c.Path != "/livez" {
					status, body = script(c)
				}
				switch status {
				case staysOpen:
					continue
				case goesAway:
					conn.Close(websocket.StatusGoingAway, "")
					return
				case breaks:
					return
				}
				wsjson.Write(ctx, conn, []any{map[string]any{"id": c.ID, "status": status, "body": json.RawMessage(body)}})
			}
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	t.Cleanup(server.Close)
	return server
}

func dial(t *testing.T, dialer wardlock.Dialer, server *httptest.Server) *wardlock.Client {
	server.Start()
	client := must(dialer.Dial(ctx, server.URL))
	t.Cleanup(func() { client.Close() })
	return client
}

func TestDialNamesTheCause(t *testing.T) {
	t.Parallel()
	socketless, down := httptest.NewServer(http.NotFoundHandler()), gateway(t, nil)
	defer socketless.Close()
	down.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(502) })
	down.Start()

	is(t, errorOf(wardlock.Dial(ctx, "wl1:7400")), wardlock.ErrInvalid)
	is(t, errorOf(wardlock.Dialer{TTL: 10}.Dial(ctx)), wardlock.ErrInvalid)
	is(t, errorOf(wardlock.Dialer{TokenFile: filepath.Join(t.TempDir(), "none")}.Dial(ctx)), wardlock.ErrUnauthenticated, os.ErrNotExist)
	is(t, errorOf(wardlock.Dial(ctx, socketless.URL)), wardlock.ErrNoSocket)
	is(t, errorOf(wardlock.Dial(ctx, strings.Replace(socketless.URL, "http", "https", 1))), wardlock.ErrTLS)
	is(t, errorOf(wardlock.Dial(ctx, down.URL)), wardlock.ErrUnavailable)
	is(t, must(wardlock.Dial(ctx, socketless.URL, down.URL, server.URL+"/")).Close())
}

func TestCertificatesAreCheckedBothWays(t *testing.T) {
	t.Parallel()
	server, dir := gateway(t, nil), t.TempDir()
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}
	server.StartTLS()
	write := func(name, kind string, der []byte) {
		is(t, os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
	}
	is(t, errorOf(wardlock.Dial(ctx, server.URL)), wardlock.ErrTLS)
	dialer := wardlock.Dialer{Certs: dir}
	is(t, errorOf(dialer.Dial(ctx, server.URL)), wardlock.ErrTLS, os.ErrNotExist)
	write("ca.pem", "CERTIFICATE", server.Certificate().Raw)
	is(t, errorOf(dialer.Dial(ctx, server.URL)), wardlock.ErrTLS)
	write("client.pem", "CERTIFICATE", server.Certificate().Raw)
	write("client.key", "PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)))
	is(t, must(dialer.Dial(ctx, server.URL)).Close())
}

func TestARefusedTokenIsReadAgain(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "token")
	is(t, os.WriteFile(file, []byte("old"), 0o600))
	client := dial(t, wardlock.Dialer{TokenFile: file}, gateway(t, func(c call) (int, string) {
		if c.token != "Bearer new" {
			return 401, `{"code":"credential-expired"}`
		}
		return 200, "{}"
	}))
	is(t, errorOf(client.Put(ctx, "a", nil)), wardlock.Code("credential-expired"))
	is(t, client.Call(ctx, "GET", "/livez", nil, nil)) // connects with the old token
	is(t, os.WriteFile(file, []byte("\uFEFFnew\r\n\r\n"), 0o600))
	is(t, errorOf(client.Put(ctx, "a", nil)))
}

func TestAChangeInDoubtIsRetriedUnchanged(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	var key atomic.Value
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		if c.Path != "/config/doubt" {
			return 503, `{"code":"disk-full"}`
		}
		if old := key.Swap(c.Key); c.Key == "" || old != nil && old != c.Key {
			t.Errorf("the key %q follows %q", c.Key, old)
		}
		switch attempts.Add(1) {
		case 1:
			return 503, `{"code":"overloaded"}`
		case 2:
			return 0, ""
		case 5:
			cancel()
		}
		return 503, `{"code":"disk-full"}`
	}))
	is(t, errorOf(client.Put(ctx, "refused", nil)), wardlock.Code("disk-full"))
	is(t, errorOf(client.Put(limited, "doubt", nil)), wardlock.ErrOutcomeUnknown, context.Canceled)
}

func TestABreakIsNotRepeated(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	client := dial(t, wardlock.Dialer{}, gateway(t, func(call) (int, string) {
		if attempts.Add(1) == 1 {
			return 0, ""
		}
		return 200, "{}"
	}))
	is(t, client.Call(ctx, "POST", "/locks/a/break", nil, nil), wardlock.ErrOutcomeUnknown)
}

func TestAGapIsReportedAndACacheLoadsAgain(t *testing.T) {
	t.Parallel()
	var lists atomic.Int32
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		switch {
		case strings.HasPrefix(c.Path, "/locks?") && lists.Add(1) == 1:
			return 200, `{"locks":[{"lockName":"old","holderCount":1,"holders":[{}]}],"next":null,"token":"compacted"}`
		case strings.HasPrefix(c.Path, "/locks?"):
			return 200, `{"locks":[{"lockName":"new","holderCount":1,"holders":[{}]}],"next":null,"token":"now"}`
		case strings.Contains(c.Path, "since=compacted"):
			return 410, `{"code":"compacted","resume":"restored"}`
		case strings.Contains(c.Path, "since=restored"):
			return 410, `{"code":"restored"}`
		}
		c.more(`{"events":[],"next":"now"}`)
		return staysOpen, ""
	}))
	watcher := must(client.Watch(ctx, wardlock.Query{Prefixes: []string{""}, Since: "compacted"}))
	is(t, errorOf(watcher.Next(ctx)), wardlock.ErrCompacted)
	is(t, errorOf(watcher.Next(ctx)), wardlock.ErrRestored)
	if watcher.Token() != "now" {
		t.Fatalf("the watch is at %q", watcher.Token())
	}
	cache := must(client.CacheLocks(ctx, ""))
	eventually(t, "the cache has loaded again", func() bool {
		all := cache.Snapshot()
		return len(all) == 1 && all["new"] != nil
	})
}

func TestHoldersSkipsTheForecast(t *testing.T) {
	t.Parallel()
	client := dial(t, wardlock.Dialer{}, gateway(t, func(c call) (int, string) {
		if !strings.HasSuffix(c.Path, "?forecast=false") {
			t.Errorf("%s asks for the forecast", c.Path)
		}
		return 200, `{"holders":[{"fencingToken":7}]}`
	}))
	if holders := must(client.Holders(ctx, "a")); len(holders) != 1 {
		t.Fatalf("the holders are %v", holders)
	}
}
