package main

import (
	"context"
	"errors"
	"net"
	"runtime"
	"strings"
)

// wardlockDNS looks up a service's SRV records with Go's resolver, which asks again over TCP if they do not fit into a
// datagram. The instances are registered through a gateway, so its address is `GATEWAY,DNS_SERVER`.
type wardlockDNS struct {
	wardlockSystem
	resolver *net.Resolver
}

func connectWardlockDNS(ctx context.Context, address string, _ workload) (system, error) {
	gateway, server, hasBoth := strings.Cut(address, ",")
	if !hasBoth {
		return nil, errors.New("expected the address GATEWAY,DNS_SERVER")
	}
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server)
	}
	library, err := dialWardlock(ctx, gateway)
	return wardlockDNS{library, &net.Resolver{PreferGo: true, Dial: dial}}, err
}

func (wardlockDNS) library() string { return "net " + runtime.Version() }

func (s wardlockDNS) prepare(ctx context.Context, w workload) (operation, error) {
	if w.feature != "lookup" {
		return nil, w.unknown()
	}
	return func(int) error {
		_, records, err := s.resolver.LookupSRV(ctx, "", "", w.name(0, 0)+".service.wardlock.")
		return expect(len(records), w.count, err)
	}, nil
}
