package wardlock

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// A link keeps at most one socket open, to one of the gateways.
type link struct {
	settings  Dialer
	addresses []string
	ctx       context.Context // ends when the client has finished closing
	cancel    context.CancelCauseFunc

	mu      sync.Mutex
	current *future[*socket]
	next    int // the index of the address to try first
}

func newLink(settings Dialer, addresses []string) (*link, error) {
	if len(addresses) == 0 {
		list := cmp.Or(strings.Trim(os.Getenv("WARDLOCK_SERVER"), ", \r\n"), "http://127.0.0.1:7400")
		addresses = strings.Split(list, ",")
	}
	l := &link{settings: settings}
	for _, address := range addresses {
		address = strings.TrimRight(strings.TrimSpace(address), "/")
		u, err := url.Parse(address)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" {
			return nil, newError(ErrInvalid, nil, "the address %q is not a URL such as https://wl1:7400", address)
		}
		l.addresses = append(l.addresses, address)
	}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	return l, nil
}

func (l *link) close() { l.cancel(closedError()) }

// socket returns the open socket, or the attempt to open one, which all calls share.
func (l *link) socket() *future[*socket] {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current == nil || l.current.isDone() && !isOpen(l.current) {
		var pause time.Duration
		if l.current != nil && l.current.err != nil {
			pause = backoff()
		}
		l.current = start(func() (*socket, error) {
			time.Sleep(pause)
			return l.connect()
		})
	}
	return l.current
}

func (l *link) isConnected() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current.isDone() && isOpen(l.current)
}

func isOpen(f *future[*socket]) bool { return f.err == nil && f.value.ctx.Err() == nil }

// connect tries each address once. A gateway that stays silent does not hold up the next one for longer than a
// keep-alive would wait for it, but it stays in the race, because it may only be slow.
func (l *link) connect() (*socket, error) {
	ctx, cancel := context.WithTimeout(l.ctx, giveUpAfter)
	defer cancel()
	type result struct {
		index int
		conn  *websocket.Conn
		err   *Error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	stagger := min(l.settings.TTL/6, giveUpAfter/time.Duration(len(l.addresses)+1))

	var failures []*Error
	for started := 0; len(failures) < len(l.addresses); {
		if started < len(l.addresses) {
			index := (l.next + started) % len(l.addresses)
			started++
			go func() {
				conn, err := l.dial(ctx, l.addresses[index])
				select {
				case results <- result{index, conn, err}:
				case <-returned:
					if conn != nil {
						conn.CloseNow()
					}
				}
			}()
		}
		select {
		case <-time.After(stagger):
		case r := <-results:
			if r.err == nil {
				l.next = r.index + 1
				return newSocket(l.ctx, r.conn, l.settings.Logger.With("gateway", l.addresses[r.index])), nil
			}
			failures = append(failures, r.err)
		}
	}
	// A refusal is final only if no other gateway is worth waiting for.
	causes, isFinal := make([]error, len(failures)), true
	for i, failure := range failures {
		causes[i], isFinal = failure, isFinal && failure.Code != ErrUnavailable
	}
	if isFinal || len(failures) == 1 {
		return nil, failures[0]
	}
	return nil, newError(ErrUnavailable, errors.Join(causes...), "cannot connect to any gateway")
}

// dial opens a WebSocket with freshly read credentials. An error with [ErrUnavailable] is worth a retry.
func (l *link) dial(ctx context.Context, address string) (*websocket.Conn, *Error) {
	header := http.Header{}
	if token, err := l.settings.token(ctx); err != nil {
		return nil, newError(ErrUnauthenticated, err, "cannot read the token")
	} else if token != "" {
		header.Set("Authorization", "Bearer "+token)
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment}
	defer transport.CloseIdleConnections()
	if strings.HasPrefix(strings.ToLower(address), "https:") {
		var err error
		if transport.TLSClientConfig, err = l.settings.tlsConfig(); err != nil {
			return nil, newError(ErrTLS, err, "cannot load the certificates in %s", l.settings.Certs)
		}
	}
	client := &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	options := &websocket.DialOptions{HTTPClient: client, HTTPHeader: header}
	conn, response, err := websocket.Dial(ctx, address+"/api/v1/socket", options)
	if err == nil {
		return conn, nil
	}
	if response == nil {
		if request := new(url.Error); errors.As(err, &request) {
			err = request.Err
		}
		if isTLS(err) {
			return nil, newError(ErrTLS, err, "the TLS handshake with %s failed", address)
		}
		return nil, newError(ErrUnavailable, err, "cannot connect to %s", address)
	}
	body, _ := io.ReadAll(response.Body)
	switch status := response.StatusCode; {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return nil, parseProblem(status, body)
	case status == http.StatusTooManyRequests, status >= 500:
		return nil, newError(ErrUnavailable, parseProblem(status, body), "%s takes no connections", address)
	}
	return nil, newError(ErrNoSocket, nil, "%s answers a WebSocket handshake with %s: either it is not a gateway "+
		"of Wardlock 0.2.0 or later, or a proxy does not pass WebSockets", address, response.Status)
}

func isTLS(err error) bool {
	var (
		untrusted *tls.CertificateVerificationError
		notTLS    tls.RecordHeaderError
		alert     *net.OpError
	)
	return errors.As(err, &untrusted) || errors.As(err, &notTLS) || errors.Is(err, http.ErrSchemeMismatch) ||
		errors.As(err, &alert) && alert.Op == "remote error"
}

func (d Dialer) token(ctx context.Context) (string, error) {
	if d.Token != nil {
		return d.Token(ctx)
	}
	if d.TokenFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(d.TokenFile)
	if err != nil {
		return "", err
	}
	words := strings.Fields(strings.TrimPrefix(string(text), "\uFEFF"))
	if len(words) != 1 {
		return "", errors.New(d.TokenFile + " must contain one token and nothing else")
	}
	return words[0], nil
}

func (d Dialer) tlsConfig() (*tls.Config, error) {
	if d.TLS != nil {
		config := d.TLS.Clone()
		config.NextProtos = nil // a WebSocket needs HTTP/1.1
		return config, nil
	}
	config := new(tls.Config)
	if d.Certs == "" {
		return config, nil
	}
	ca, err := os.ReadFile(filepath.Join(d.Certs, "ca.pem"))
	if err != nil {
		return nil, err
	}
	config.RootCAs = x509.NewCertPool()
	if !config.RootCAs.AppendCertsFromPEM(ca) {
		return nil, errors.New("ca.pem contains no certificate")
	}
	certFile := filepath.Join(d.Certs, "client.pem")
	if _, err := os.Stat(certFile); errors.Is(err, fs.ErrNotExist) {
		return config, nil
	}
	cert, err := tls.LoadX509KeyPair(certFile, filepath.Join(d.Certs, "client.key"))
	// With Certificates, crypto/tls would hold back a certificate from another CA, and the gateway would report
	// that there is none.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	return config, err
}

// A future is the result of work that several callers wait for, and that none of them can cancel.
type future[T any] struct {
	done  chan struct{}
	value T
	err   error
}

func start[T any](work func() (T, error)) *future[T] {
	f := &future[T]{done: make(chan struct{})}
	go func() {
		defer close(f.done)
		f.value, f.err = work()
	}()
	return f
}

func (f *future[T]) isDone() bool {
	select {
	case <-f.done:
		return true
	default:
		return false
	}
}
