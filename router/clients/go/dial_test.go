package wardlock

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
)

// replace sets a variable for the duration of a test, which must not be parallel.
func replace[T any](t *testing.T, variable *T, value T) {
	old := *variable
	*variable = value
	t.Cleanup(func() { *variable = old })
}

func TestEveryAddressOfAHostIsTried(t *testing.T) {
	server, _ := url.Parse(os.Getenv("WARDLOCK_SERVER"))
	silent := []string{"127.0.0.2", "127.0.0.3", "127.0.0.4"}
	for _, ip := range silent {
		listener, err := net.Listen("tcp", net.JoinHostPort(ip, server.Port()))
		if err != nil {
			t.Skipf("the machine has only one loopback address: %v", err)
		}
		defer listener.Close()
	}
	replace(t, &lookupHost, func(_ *net.Resolver, _ context.Context, host string) ([]string, error) {
		if host != "localhost" {
			return nil, &net.DNSError{Name: host, IsNotFound: true}
		}
		return append(silent, server.Hostname()), nil
	})
	client, err := Dialer{InOrder: true}.Dial(t.Context(), "http://gone.localhost:"+server.Port(), "http://localhost:"+server.Port())
	if err != nil {
		t.Fatal(err)
	}
	client.Close()
}

func TestTheAddressesOfAHostAreShuffledWithTheFailedOneLast(t *testing.T) {
	host, other := new(gateway), new(gateway)
	orders := map[string]bool{}
	for range 100 {
		orders[strings.Join(failures{{other, "b"}, {host, "a"}}.orderIPs(host, []string{"a", "b", "c"}), "")] = true
	}
	if len(orders) != 2 || !orders["bca"] || !orders["cba"] {
		t.Fatalf("the orders are %v", orders)
	}
}

func TestOnlyOtherMachinesAreReachedThroughAProxy(t *testing.T) {
	replace(t, &environmentProxy, http.ProxyURL(&url.URL{Host: "proxy.invalid"}))
	for host, want := range map[string]bool{
		"127.0.0.1": false, "127.8.0.1:7400": false, "[::1]:7400": false, "0.0.0.0": false, "LOCALHOST.": false,
		"wl1.localhost": false, "wl1": true, "notlocalhost": true, "192.0.2.1": true,
	} {
		if got := usesProxy(&url.URL{Scheme: "http", Host: host}); got != want {
			t.Errorf("usesProxy(%q) = %v", host, got)
		}
	}
}
