package resolvers

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"
)

const suffix = ".service.wardlock."

// lookUp returns the SRV records of a service, and fails the test unless their ports are 1 to count.
func lookUp(t *testing.T, resolver *net.Resolver, label string, count int) []*net.SRV {
	t.Helper()
	_, records, err := resolver.LookupSRV(t.Context(), "", "", label+suffix)
	slices.SortFunc(records, func(a, b *net.SRV) int { return int(a.Port) - int(b.Port) })
	if err != nil || len(records) != count || int(records[count-1].Port) != count {
		t.Errorf("%s has %d of %d instances: %v", label, len(records), count, err)
		return nil
	}
	return records
}

// expectAddresses fails the test unless a name has the addresses of the first instances of a fleet.
func expectAddresses(t *testing.T, resolver *net.Resolver, name string, count int) {
	t.Helper()
	found, err := resolver.LookupHost(t.Context(), name)
	isComplete := len(found) == count
	for number := range count {
		isComplete = isComplete && slices.Contains(found, addressOf(number))
	}
	if !isComplete {
		t.Errorf("%s has %d addresses, and not the %d that are registered: %v", name, len(found), count, err)
	}
}

func TestAddressesAndHostNames(t *testing.T) {
	mixed := func(number int) string { return []func(int) string{addressOf, hostOf}[number%2](number) }
	for kind, address := range map[string]func(int) string{"addresses": addressOf, "hosts": hostOf, "mixed": mixed} {
		for _, count := range []int{1, 2, largeService} {
			service := fmt.Sprint(kind, "-", count)
			t.Run(service, func(t *testing.T) {
				register(t, service, fleet(count, address)...)
				awaitHosts(t, service, count)
				throughEach(t, func(t *testing.T, resolver *net.Resolver) {
					// A resolver remembers each answer for up to a second, so each type also comes after the other.
					for range 2 {
						expectAddresses(t, resolver, service+suffix, count)
						expectAddresses(t, resolver, "instance-0."+service+suffix, 1)
						lookUp(t, resolver, "instance-0."+service, 1)
						lookUp(t, resolver, "_"+service+"._tcp", count)
						if records := lookUp(t, resolver, service, count); records != nil {
							expectAddresses(t, resolver, records[0].Target, 1)
						}
					}
				})
			})
		}
	}
}

// awaitHosts gives the server time to resolve many host names, because a query waits only for a second.
func awaitHosts(t *testing.T, service string, count int) {
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if found, _ := clientOf(dnsAddress).LookupHost(t.Context(), service+suffix); len(found) == count {
			return
		}
	}
}

func TestAServiceBeyondOneAnswer(t *testing.T) {
	register(t, "huge", fleet(2_000, addressOf)...)
	throughEach(t, func(t *testing.T, resolver *net.Resolver) {
		if _, records, err := resolver.LookupSRV(t.Context(), "", "", "huge"+suffix); len(records) < largeService {
			t.Errorf("%d instances: %v", len(records), err)
		}
	})
}

func TestNamesAndIDs(t *testing.T) {
	instances := fleet(6, addressOf)
	for number, id := range []string{"Pod-1", "pod-", "-pod", "host.example:17", "pöd", "_pod"} {
		instances[number].id = id
	}
	labels := map[string]string{"OrderService": "OrderService", "search/api": "search--api", "api.v1": "api-v1"}
	for service := range labels {
		register(t, service, instances...)
	}
	throughEach(t, func(t *testing.T, resolver *net.Resolver) {
		for _, label := range labels {
			lookUp(t, resolver, label, len(instances))
			expectAddresses(t, resolver, label+suffix, len(instances))
			expectAddresses(t, resolver, "Pod-1."+label+suffix, 1)
		}
	})
}

func TestWeightZeroAndAnUnknownHost(t *testing.T) {
	spare := instance{id: "spare", address: addressOf(9), port: 9, isSpare: true}
	register(t, "web", append(fleet(1, addressOf), spare, instance{id: "lost", address: "lost.example.net", port: 2})...)
	throughEach(t, func(t *testing.T, resolver *net.Resolver) {
		lookUp(t, resolver, "web", 2)
		expectAddresses(t, resolver, "web"+suffix, 1)
	})
}

func TestAFloatingAddress(t *testing.T) {
	register(t, "floating", fleet(1, addressOf)...)
	lookUp(t, clientOf("127.0.0.9:7453"), "floating", 1)
}

func TestTwoHundredResolvers(t *testing.T) {
	// The answer needs TCP, and each Unbound keeps its connection open.
	const count = 200
	register(t, "popular", fleet(count, addressOf)...)
	for _, each := range []program{unbound, dnsmasq} {
		t.Run(each.name, func(t *testing.T) {
			var resolvers [200]*net.Resolver
			for number := range resolvers {
				resolvers[number] = each.start(t)
			}
			began := time.Now()
			var running sync.WaitGroup
			for _, resolver := range resolvers {
				running.Go(func() { lookUp(t, resolver, "popular", count) })
			}
			running.Wait()
			t.Logf("%d resolvers answered in %v", len(resolvers), time.Since(began).Round(time.Millisecond))
		})
	}
}
