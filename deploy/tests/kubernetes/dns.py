"""Stands in for the cluster's DNS and proxy: the name of a Service resolves to the addresses of its ready pods."""

import socket
import struct
from collections.abc import Iterable, Iterator
from ipaddress import ip_address
from pathlib import Path

from network import HOST
from shell import SCRATCH, Json, background, run

DOMAIN = "cluster.local"
# The record types A and AAAA, by IP version.
TYPES = {4: 1, 6: 28}
HEADER_BYTES = 12
NOERROR, NXDOMAIN = 0x8580, 0x8583
NAME_OF_THE_QUESTION = 0xC000 | HEADER_BYTES


def pod_files(pod: Json, addresses: list[str]) -> dict[str, str]:
    """The files that the kubelet puts into a container's /etc."""
    namespace, names = pod["metadata"]["namespace"], pod["spec"].get("hostname", pod["metadata"]["name"])
    if subdomain := pod["spec"].get("subdomain"):
        names = f"{names}.{subdomain}.{namespace}.svc.{DOMAIN} {names}"
    hosts = "127.0.0.1 localhost\n::1 localhost\n" + "".join(f"{address} {names}\n" for address in addresses)
    return {"hosts": hosts, "resolv.conf": _resolv_conf(namespace)}


class Server:
    """Answers the pods, and the test itself as if it ran in the namespace `default`."""

    def __init__(self) -> None:
        self._records: list[tuple[str, str]] = []
        self._socket = socket.socket(socket.AF_INET6 if ":" in HOST else socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((HOST, 53))
        # With systemd-resolved it is a link into /run, which the test has replaced.
        target = Path("/etc/resolv.conf").resolve()
        if not target.exists():
            run("install", "-D", "/dev/null", target)
        (SCRATCH / "resolv.conf").write_text(_resolv_conf("default"))
        run("mount", "--bind", SCRATCH / "resolv.conf", target)
        background(self._serve)

    def publish(self, endpoint_slices: Iterable[Json], cached_slices: Iterable[Json]) -> None:
        """Only the names of pods can be stale, because a Service keeps its address."""
        names = list(_ready(endpoint_slices))
        names += [(pod, f"{pod['hostname']}.{service}") for pod, service in _ready(cached_slices) if "hostname" in pod]
        self._records = [(f"{name}.{DOMAIN}", endpoint["addresses"][0]) for endpoint, name in names]

    def _serve(self) -> None:
        while True:
            query, client = self._socket.recvfrom(512)
            self._socket.sendto(self._answer(query), client)

    def _answer(self, query: bytes) -> bytes:
        """The format is that of RFC 1035, section 4.1."""
        labels, at = [], HEADER_BYTES
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode().lower())
            at += 1 + length
        kind, network_class = struct.unpack_from("!HH", query, at + 1)
        addresses = [ip_address(address) for name, address in self._records if name == ".".join(labels)]
        answers = [
            struct.pack("!HHHIH", NAME_OF_THE_QUESTION, kind, network_class, 0, len(address.packed)) + address.packed
            for address in addresses
            if TYPES[address.version] == kind
        ]
        header = query[:2] + struct.pack("!5H", NOERROR if addresses else NXDOMAIN, 1, len(answers), 0, 0)
        return header + query[HEADER_BYTES : at + 5] + b"".join(answers)


def _resolv_conf(namespace: str) -> str:
    return f"search {namespace}.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}\nnameserver {HOST}\noptions ndots:5\n"


def _ready(endpoint_slices: Iterable[Json]) -> Iterator[tuple[Json, str]]:
    for endpoints in endpoint_slices:
        metadata = endpoints["metadata"]
        service = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}.svc"
        yield from ((each, service) for each in endpoints.get("endpoints") or [] if each["conditions"]["ready"])
