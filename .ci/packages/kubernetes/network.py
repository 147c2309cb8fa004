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
    publish([], [])
    run("mount", "--bind", HOSTS, "/etc/hosts")


@contextmanager
def pod_address() -> Iterator[str]:
    """Yields an address that no pod has had, which is also the name of its namespace."""
    address = str(IPv4Address(HOST) + next(_numbers))
    _ip(f"netns add {address}", f"link add name {address} up master pods type veth peer name eth0 netns {address}")
    _ip("link set lo up", "link set eth0 up", f"addr add {address}/16 dev eth0", options=("-netns", address))
    yield address
    _ip(f"netns delete {address}")


def publish(endpoint_slices: Iterable[Json], cached_slices: Iterable[Json]) -> None:
    """Names the ready endpoints. Only the names of pods can be stale, because a Service keeps its address."""
    names = list(_ready(endpoint_slices))
    names += [(pod, f"{pod['hostname']}.{service}") for pod, service in _ready(cached_slices) if "hostname" in pod]
    text = "127.0.0.1 localhost\n"
    text += "".join(f"{endpoint['addresses'][0]} {name} {name}.cluster.local\n" for endpoint, name in names)
    # A mounted file cannot be replaced, and a reader must never find it empty.
    with HOSTS.open("r+") as file:
        file.write(text.ljust(HOSTS.stat().st_size, "\n"))


def _ready(endpoint_slices: Iterable[Json]) -> Iterator[tuple[Json, str]]:
    for endpoints in endpoint_slices:
        metadata = endpoints["metadata"]
        service = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}.svc"
        yield from ((each, service) for each in endpoints.get("endpoints") or [] if each["conditions"]["ready"])


def _ip(*commands: str, options: tuple[str, ...] = ()) -> None:
    run("ip", *options, "-batch", "-", stdin="\n".join(commands) + "\n")
