"""A bridge with a network namespace for each pod."""

import itertools
import os
from ipaddress import ip_interface

from shell import run

# The primary family comes first.
FAMILIES = os.environ["KUBERNETES_IP_FAMILIES"].split(",")
SERVICE_RANGES = [{"IPv4": "10.96.0.0/16", "IPv6": "fd00:10:96::/112"}[family] for family in FAMILIES]
BRIDGE = [ip_interface({"IPv4": "10.244.0.1/16", "IPv6": "fd00:10:244::1/64"}[family]) for family in FAMILIES]
# The address at which pods reach the test's own servers.
HOST = str(BRIDGE[0].ip)
URL_HOST = f"[{HOST}]" if ":" in HOST else HOST

_numbers = itertools.count(1)


def create() -> None:
    _ip("link set lo up", "link add name pods address 02:00:00:00:00:01 up type bridge", *_assign("pods", 0))


class PodNetwork:
    """A network namespace with addresses that no pod has had."""

    def __init__(self) -> None:
        number = next(_numbers)
        self.name = name = f"pod-{number}"
        self.addresses = [str(bridge.ip + number) for bridge in BRIDGE]
        _ip(f"netns add {name}", f"link add name {name} up master pods type veth peer name eth0 netns {name}")
        _ip("link set lo up", "link set eth0 up", *_assign("eth0", number), options=("-netns", name))

    def disconnect(self) -> None:
        """Packets get no answer from now on, not even a refusal."""
        _ip(f"link set {self.name} nomaster")

    def connect(self) -> None:
        _ip(f"link set {self.name} master pods")

    def close(self) -> None:
        _ip(f"netns delete {self.name}")


def _assign(device: str, number: int) -> list[str]:
    # With duplicate address detection, an IPv6 address is unusable for its first second.
    return [f"addr add {bridge.ip + number}/{bridge.network.prefixlen} dev {device} nodad" for bridge in BRIDGE]


def _ip(*commands: str, options: tuple[str, ...] = ()) -> None:
    run("ip", *options, "-batch", "-", stdin="\n".join(commands) + "\n")
