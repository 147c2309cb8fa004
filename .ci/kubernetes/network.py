"""A bridge with a network namespace for each pod, and a hosts file in place of the cluster's DNS and proxy."""

import itertools
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from ipaddress import IPv4Address

from shell import SCRATCH, Json, run

# The address at which pods reach the test's own servers.
HOST = "10.244.0.1"
HOSTS = SCRATCH / "hosts"

_numbers = itertools.count(1)


def create() -> None:
    _ip("link set lo up", "link add name pods address 02:00:00:00:00:01 up type bridge", f"addr add {HOST}/16 dev pods")
    HOSTS.touch()
    publish([])
    run("mount", "--bind", HOSTS, "/etc/hosts")


@contextmanager
def pod_address() -> Iterator[str]:
    """Yields an address that no pod has had, which is also the name of its namespace."""
    address = str(IPv4Address(HOST) + next(_numbers))
    _ip(f"netns add {address}", f"link add name {address} up master pods type veth peer name eth0 netns {address}")
    _ip("link set lo up", "link set eth0 up", f"addr add {address}/16 dev eth0", options=("-netns", address))
    yield address
    _ip(f"netns delete {address}")


def publish(endpoint_slices: Iterable[Json]) -> None:
    """Gives names to the endpoints that the EndpointSlice controller reports as ready."""
    text = "127.0.0.1 localhost\n"
    for endpoints in endpoint_slices:
        metadata = endpoints["metadata"]
        service = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}.svc"
        for endpoint in endpoints.get("endpoints") or []:
            if endpoint["conditions"]["ready"]:
                names = [service, f"{endpoint['hostname']}.{service}"] if "hostname" in endpoint else [service]
                text += "".join(f"{endpoint['addresses'][0]} {name} {name}.cluster.local\n" for name in names)
    # A mounted file cannot be replaced, and a reader must never find it empty.
    with HOSTS.open("r+") as file:
        file.write(text.ljust(HOSTS.stat().st_size, "\n"))


def _ip(*commands: str, options: tuple[str, ...] = ()) -> None:
    run("ip", *options, "-batch", "-", stdin="\n".join(commands) + "\n")
