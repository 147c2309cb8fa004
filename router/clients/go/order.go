package wardlock

import (
	"math/rand/v2"
	"slices"
)

// An endpoint is the far end of a socket. Behind a proxy it has no IP address.
type endpoint struct {
	gateway *gateway
	ip      string
}

// failures are the endpoints whose sockets have broken since one last served a call, the latest one last. With only
// the latest, a client could alternate between two gateways that are cut off from the cluster.
type failures []endpoint

// after returns the failures once a socket has ended.
func (f failures) after(s *socket) failures {
	if s.wasClosedAsPlanned() {
		return nil
	}
	if s.hasServed.Load() {
		return failures{s.endpoint}
	}
	return append(slices.DeleteFunc(slices.Clone(f), func(e endpoint) bool { return e == s.endpoint }), s.endpoint)
}

// orderGateways returns the gateways in the order in which a new connection tries them.
func (f failures) orderGateways(listed []*gateway, inOrder bool) []*gateway {
	gateways := slices.Clone(listed)
	if !inOrder {
		shuffle(gateways)
	}
	for _, failed := range f {
		moveToEnd(gateways, failed.gateway)
	}
	return gateways
}

// orderIPs returns the IP addresses of a gateway in the order in which a new connection tries them.
func (f failures) orderIPs(g *gateway, resolved []string) []string {
	ips := slices.Clone(resolved)
	shuffle(ips)
	for _, failed := range f {
		if failed.gateway == g {
			moveToEnd(ips, failed.ip)
		}
	}
	return ips
}

func shuffle[T any](items []T) {
	rand.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
}

func moveToEnd[T comparable](items []T, item T) {
	if i := slices.Index(items, item); i >= 0 {
		copy(items[i:], items[i+1:])
		items[len(items)-1] = item
	}
}
