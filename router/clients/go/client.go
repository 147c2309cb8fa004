package wardlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"sync"
	"time"
)

// A Dialer holds the settings of a client. Its zero value takes them from the environment.
type Dialer struct {
	// ClientID is shown to others as the holder of the client's locks. The default is the host name and process id.
	ClientID string
	// TTL is the time after which the cluster frees the locks of a client that has stopped responding: one second to
	// 24 hours, by default 10 seconds. A shorter TTL survives only shorter outages.
	TTL time.Duration
	// StopTimeout is the time for which [Client.Close] waits for work that has not returned, by default 10 seconds.
	StopTimeout time.Duration
	// InOrder makes each new connection try the gateways in the listed order, so that the client prefers the first one
	// and returns to it. By default the order is random, which spreads the clients over the gateways, unless
	// $WARDLOCK_SERVER_ORDER is "listed". Either way a gateway that has just failed comes last, and the IP addresses
	// of one host name are tried in random order.
	InOrder bool

	// Certs is a directory with ca.pem and, for a client certificate, client.pem and client.key. It is read for each
	// new connection. The default is $WARDLOCK_CERTS; without it, the client trusts the system's CAs.
	Certs string
	// TLS takes the place of Certs.
	TLS *tls.Config

	// TokenFile is a file with a bearer token or JWT. It is read for each new connection. The default is
	// $WARDLOCK_TOKEN_FILE.
	TokenFile string
	// Token takes the place of TokenFile. It is called for each new connection, and may be called concurrently.
	Token func(context.Context) (string, error)

	// Logger receives warnings, such as broken connections, lost sessions, and instances that are registered again. The
	// default is [slog.Default]. To log nothing, use [slog.DiscardHandler].
	Logger *slog.Logger
	// OnEvent receives what happens in the client, in order, for metrics and traces. It may use the client.
	//
	// OnEvent and Logger run in the background, possibly after Close has returned, and cannot hold up the client: a
	// panic is ignored, and while 4,096 events are queued, new ones are dropped. So stop work by a guard's context,
	// not by an event.
	OnEvent func(ClientEvent)
	// OnEventContext is like OnEvent. For an event with a Name, the context has the values of the one with which the
	// guard was acquired, such as the caller's span. It is never cancelled.
	OnEventContext func(context.Context, ClientEvent)
}

// A Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	settings  Dialer
	observer  *observer
	link      *link
	pool      *pool
	instances instanceIDs
	starts    semaphore       // the jobs between their claims and their work
	ctx       context.Context // ends when Close is called
	cancel    context.CancelCauseFunc
	close     func() error

	mu       sync.Mutex
	sessions map[*Session]struct{}
}

// Dial connects with the settings of the environment. See [Dialer.Dial].
func Dial(ctx context.Context, addresses ...string) (*Client, error) {
	return Dialer{}.Dial(ctx, addresses...)
}

// Dial connects to one of the gateways, whose addresses are URLs such as "https://wl1:7400". Without addresses it
// uses $WARDLOCK_SERVER, a list separated by commas, or else http://127.0.0.1:7400. It chooses at random, unless
// [Dialer.InOrder] is set. If no gateway can be reached, it fails after five seconds. The context limits only this call.
func (d Dialer) Dial(ctx context.Context, addresses ...string) (*Client, error) {
	host, _ := os.Hostname()
	d.ClientID = cmp.Or(d.ClientID, fmt.Sprintf("%s:%d", host, os.Getpid()))
	d.TTL = cmp.Or(d.TTL, 10*time.Second)
	d.StopTimeout = cmp.Or(d.StopTimeout, 10*time.Second)
	d.Certs = cmp.Or(d.Certs, variable("WARDLOCK_CERTS"))
	d.TokenFile = cmp.Or(d.TokenFile, variable("WARDLOCK_TOKEN_FILE"))
	if err := checkTTL(d.TTL); err != nil {
		return nil, err
	}
	if !d.InOrder {
		var err error
		if d.InOrder, err = inOrderByEnvironment(); err != nil {
			return nil, err
		}
	}
	observer := &observer{hook: d.OnEvent, contextHook: d.OnEventContext, logger: d.Logger}
	link, err := newLink(d, observer, addresses)
	if err != nil {
		return nil, err
	}
	c := &Client{settings: d, observer: observer, link: link, sessions: map[*Session]struct{}{}}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.pool, c.starts = newPool(c), make(semaphore, maxStarts)
	c.instances.ids, c.instances.tokens = map[string]*instanceID{}, map[string]*future[string]{}
	c.close = sync.OnceValue(c.shutDown)
	if err := c.get(ctx, "/livez", nil); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close marks all guards lost, and waits up to [Dialer.StopTimeout] for the work of [Client.Do], [Client.Lead] and
// [Client.Once] to return. If such work calls Close, it returns at once. Open and later calls fail with [ErrClosed].
//
// Close gives away no lock or leadership that is in use. Each stays held in the background until its work has returned
// or you have released its guard. If the process ends first, it expires with the TTL.
//
// Close waits at most five seconds for the cluster; if it returns an error, the locks stay held until the TTL has passed.
func (c *Client) Close() error {
	if slices.ContainsFunc(c.markClosed(), (*Session).hasWork) && calledByWork() {
		go c.close()
		return nil
	}
	return c.close()
}

func (c *Client) markClosed() []*Session {
	c.mu.Lock()
	c.cancel(closedError())
	sessions := slices.Collect(maps.Keys(c.sessions))
	c.mu.Unlock()

	// Rule 9: the guarded work must learn of the loss before another client can get a lock.
	for _, s := range sessions {
		s.markClosed("the client is closed", ErrClosed)
	}
	return sessions
}

func (c *Client) shutDown() error {
	defer c.disconnectIfDone()
	return c.closeSessions(c.markClosed()...)
}

// disconnectIfDone closes the connections of a closed client whose last session has ended.
func (c *Client) disconnectIfDone() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil && len(c.sessions) == 0 {
		c.link.close()
	}
}

var mayWait = regexp.MustCompile(`^(/api/v1)?/(watch|leader/election/|locks.*[/:](acquire|convert)$)`)

// Call makes any call of the HTTP API that the socket carries, with the usual retries. The path is percent-encoded
// and may have a query. The body, unless it is nil, is encoded as JSON, and the response is decoded into result,
// unless that is nil. A call that gets several answers fails with [ErrInvalid].
func (c *Client) Call(ctx context.Context, method, path string, body, result any) error {
	if result != nil {
		result = callerResult{result}
	}
	r := newRequest(method, path, body)
	if mayWait.MatchString(path) {
		r.class = classWait
	}
	return c.link.do(ctx, c.ctx, r, result)
}

func newRequest(method, path string, body any) *request {
	r := &request{Method: method, Path: path, Body: body}
	if method != http.MethodGet {
		r.Key, r.changes = rand.Text(), true
	}
	return r
}

func (c *Client) get(ctx context.Context, path string, result any) error {
	return c.link.do(ctx, c.ctx, newRequest(http.MethodGet, path, nil), result)
}

// callWithValues makes a call with these values attached, whose answer has its values attached, too.
func (c *Client) callWithValues(ctx context.Context, method, path string, body any, values attachment, result any) error {
	r := newRequest(method, path, body)
	r.values, r.Attached = values, new(len(values.attached))
	return c.link.do(ctx, c.ctx, r, result)
}
