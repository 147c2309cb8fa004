"""Commands that must get the same replies from Wardlock as from Redis. Of an error only the code counts."""

import itertools
import socket
from collections.abc import Iterator

from fronts.processes import HOST, PATIENCE

CONNECTION = [
    "AUTH x",
    "AUTH default x",
    "AUTH other x",
    "HELLO 3 AUTH other x",
    "HELLO 4",
    "EXEC",
    "DISCARD",
    "UNWATCH",
    "MULTI x",
    "MULTI,MULTI,SETNX k v,DISCARD",
    "MULTI,RESET",
    "CLIENT REPLY SKIP,PING",
    "CLIENT REPLY SKIP,CLIENT REPLY SKIP,PING",
    "CLIENT REPLY OFF,CLIENT REPLY SKIP,NOTHING,PING,CLIENT REPLY ON",
    "CLIENT REPLY never",
    "WAIT 1",
    "WAIT x 0",
    "WAIT 1 -1",
]
EXPIRIES = ["EX 600", "EX 1 EX 600", "KEEPTTL", "PXAT 1", "EXAT 1", "PXAT 0", "PX -1", "EX 1 KEEPTTL", "EX 1 PX 1"]


def cases() -> Iterator[str]:
    yield from (f"{commands},SETNX k v" for commands in CONNECTION)
    for before, rest, get, expiry in itertools.product(("PING", "SETNX k v"), ("w NX", "v XX"), ("", "GET"), EXPIRIES):
        yield f"{before},SET k {rest} {get} {expiry}"


def replies(port: int, case: str) -> list[bytes]:
    with socket.create_connection((HOST, port), PATIENCE) as server:
        server.sendall(f"{case},GET k,DEL k,QUIT,".replace(",", "\r\n").encode())
        return [line.split()[0] for line in server.makefile("rb")]


def compare(redis_port: int, wardlock_port: int) -> None:
    for case in cases():
        expected, got = replies(redis_port, case), replies(wardlock_port, case)
        assert got == expected, f"{case}: Wardlock replies {got}, and Redis {expected}"
    print(f"{len(list(cases()))} sequences of commands get the same replies from Wardlock and Redis")
