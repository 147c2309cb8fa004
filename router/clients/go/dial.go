package wardlock

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coder/websocket"
)

// ipStagger is the head start of each IP address of a host over the next one, as in RFC 8305.
const ipStagger = 250 * time.Millisecond

// Tests replace these.
var (
	lookupHost       = (*net.Resolver).LookupHost
	environmentProxy = http.ProxyFromEnvironment
)

// A connection is a WebSocket whose handshake is complete.
type connection struct {
	conn corkedConn
	endpoint
}

// race dials the targets once each, in order, and returns the first connection, or else the errors. A target that stays
// silent holds up the next one only for stagger, but it stays in the race, because it may only be slow.
func race[T any](ctx context.Context, targets []T, stagger time.Duration, dial func(T) (connection, *Error)) (connection, []*Error) {
	type result struct {
		connection
		err *Error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	var errs []*Error
	for started := 0; len(errs) < len(targets); {
		if started < len(targets) {
			target := targets[started]
			started++
			go func() {
				c, err := dial(target)
				select {
				case results <- result{c, err}:
				case <-returned:
					if err == nil {
						c.conn.CloseNow()
					}
				}
			}()
		}
		select {
		case <-time.After(stagger):
			// A dial names its own failure when ctx ends, unless it is stuck in the user's code.
			if ctx.Err() != nil {
				return connection{}, append(errs, newError(ErrUnavailable, ctx.Err(), "cannot connect in time"))
			}
		case r := <-results:
			if r.err == nil {
				return r.connection, nil
			}
			errs = append(errs, r.err)
		}
	}
	return connection{}, errs
}

// dial opens a WebSocket with freshly read credentials, to any IP address of the gateway. An error with
// [ErrUnavailable] is worth a retry.
func (l *link) dial(ctx context.Context, g *gateway, failed failures) (connection, *Error) {
	// The name tells the gateway that the client sends its calls again after a planned close.
	header := http.Header{"User-Agent": {"wardlock-go"}, "Wardlock-Features": {"move"}}
	if token, err := l.settings.token(ctx); err != nil {
		return connection{}, newError(ErrUnauthenticated, err, "cannot read the token")
	} else if token != "" {
		header.Set("Authorization", "Bearer "+token)
	}
	var config *tls.Config
	if g.url.Scheme == "https" {
		var err error
		if config, err = l.settings.tlsConfig(); err != nil {
			return connection{}, newError(ErrTLS, err, "cannot load the certificates in %s", l.settings.Certs)
		}
	}
	if usesProxy(g.url) {
		conn, err := handshake(ctx, g.address, header, &http.Transport{TLSClientConfig: config, Proxy: environmentProxy})
		return connection{conn, endpoint{gateway: g}}, err
	}
	ips, err := lookupHost(net.DefaultResolver, ctx, g.url.Hostname())
	if len(ips) == 0 {
		return connection{}, newError(ErrUnavailable, err, "cannot connect to %s", g.address)
	} else if len(ips) > 1 {
		l.hasChoice.Store(true)
	}
	stagger := min(ipStagger, l.stagger(len(ips)))
	c, errs := race(ctx, failed.orderIPs(g, ips), stagger, func(ip string) (connection, *Error) {
		dialIP := func(_ context.Context, network, address string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(address)
			return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(ip, port))
		}
		conn, err := handshake(ctx, g.address, header, &http.Transport{TLSClientConfig: config, DialContext: dialIP})
		return connection{conn, endpoint{g, ip}}, err
	})
	if errs != nil {
		// A host often listens on only some of its addresses, so a refusal says more than a failure to connect.
		return connection{}, errs[max(0, slices.IndexFunc(errs, func(e *Error) bool { return e.Code != ErrUnavailable }))]
	}
	return c, nil
}

// usesProxy exempts more spellings of this machine than net/http does.
func usesProxy(u *url.URL) bool {
	host := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	if ip := net.ParseIP(host); ip.IsLoopback() || ip.IsUnspecified() || strings.HasSuffix("."+host, ".localhost") {
		return false
	}
	proxy, err := environmentProxy(&http.Request{URL: u})
	return proxy != nil || err != nil
}

func handshake(ctx context.Context, address string, header http.Header, transport *http.Transport) (corkedConn, *Error) {
	defer transport.CloseIdleConnections()
	stream := &cork{transport: transport}
	client := &http.Client{
		Transport:     stream,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	options := &websocket.DialOptions{HTTPClient: client, HTTPHeader: header}
	conn, response, err := websocket.Dial(ctx, address+"/api/v1/socket", options)
	if err != nil {
		return corkedConn{}, handshakeError(address, response, err)
	}
	return corkedConn{conn, stream}, nil
}

func handshakeError(address string, response *http.Response, err error) *Error {
	if response == nil {
		if request := new(url.Error); errors.As(err, &request) {
			err = request.Err
		}
		if isTLS(err) {
			return newError(ErrTLS, err, "the TLS handshake with %s failed", address)
		}
		return newError(ErrUnavailable, err, "cannot connect to %s", address)
	}
	body, _ := io.ReadAll(response.Body)
	switch status := response.StatusCode; {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return parseProblem(status, body)
	case status == http.StatusTooManyRequests, status >= 500:
		return newError(ErrUnavailable, parseProblem(status, body), "%s takes no connections", address)
	}
	return newError(ErrNoSocket, nil, "%s answers a WebSocket handshake with %s: either it is not a Wardlock "+
		"gateway, or a proxy does not pass WebSockets", address, response.Status)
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
