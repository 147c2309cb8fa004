"""Commands that must get the same replies from Wardlock as from Redis. Of an error only the code counts."""

import itertools
import re
import socket
from collections.abc import Iterator

from fronts.processes import HOST, PATIENCE

CONNECTION = [
    "AUTH x",
    "AUTH default x",
    "AUTH other x",
    "HELLO 3 AUTH other x",
    "HELLO 4",
    "NOTHING k",
    "CLIENT NOTHING",
    "CLUSTER SLOTS",
    "EXEC",
    "DISCARD",
    "UNWATCH",
    "MULTI x",
    "MULTI,MULTI,DISCARD",
    "MULTI,RESET",
    "CLIENT REPLY SKIP,PING",
    "CLIENT REPLY SKIP,CLIENT REPLY SKIP,PING",
    "CLIENT REPLY OFF,CLIENT REPLY SKIP,NOTHING,PING,CLIENT REPLY ON",
    "CLIENT REPLY never",
    "WAIT 1",
    "WAIT x 0",
    "WAIT 1 -1",
    "UNSUBSCRIBE",
    "SETNX k v,SUBSCRIBE redisson_lock__channel:{k},PING x,GET k,UNSUBSCRIBE other,UNSUBSCRIBE",
    "SETNX k v,SUBSCRIBE redisson_lock__channel:{k},RESET",
    "SETNX lock:k v,BLPOP lock-signal:k 0.01,BLPOP lock-signal:k -1,BLPOP lock-signal:k x",
]
EXPIRIES = ["EX 600", "EX 1 EX 600", "KEEPTTL", "PXAT 1", "EXAT 1", "PXAT 0", "PX -1", "EX 1 KEEPTTL", "EX 1 PX 1"]
# Redis knows these digests once the programs have run.
SCRIPTS = [
    # python-redis-lock and pottery.
    "90da91872223f85eb1376a17e3c4df21ace8c54b 2 k signal v 1000",
    "fed16109024d968d9496e4140fe1355bac05ebff 2 k signal v 600",
    "f5f7bd3a3aa4a63c507c1155c5ea1219b350d992 1 k v",
    "ba015a80261b616e7a62d35df0b8e3edbe6c9414 1 k v 600000",
    "a4aada0b36710970eedaaaeec4a6b7d8c78c4f80 1 k v",
    # bsm/redislock.
    "eb0c00d98f6f33b4262419a509002884540f30be 2 k j v 1 600000",
    "5a22d7e8431313862816d4416b5e46dd70fc340d 2 k j v 600000",
    "66e1084c2d842a7e8c271925aae90219fac4e129 2 k j v",
    "9470c810040e272ee6c579d8d4331aaf6332a7b1 2 k j v",
    # @sesamecare-oss/redlock.
    "1b77b94aa78451d55dfa97e18819bfbfc596cb5b 2 k j 0 v 600000",
    "820e9778d2b6733e9ed771e4be90ae73a95a6f3b 2 k j 0 v 600000",
    "df51f6837dcfe303d334e6abea9aeae192bab216 2 k j 0 v",
    # aioredlock.
    "c75a9bf1538efcdb1f383acc3e273c5089d57e58 1 k v 600000",
    "f908d3f43dbcabc68fc0c9ecaf1fa4a285ecdb0a 1 k v",
    "241e4ca540a1cc4ec1f32d9eb9f879e607d7e6e5 1 k v",
    # redlock-universal. The second call asks for more time than any key has left.
    "c000e088bd4aca36ab429d3b7a16fc736f4cb6f1 1 k v 1000 600000",
    "c000e088bd4aca36ab429d3b7a16fc736f4cb6f1 1 k v 400000 600000",
    "994908155dadb1bed08a5af6dee7fedf956c4826 1 k",
    # node-redis-warlock.
    "78d3bb55c589f1b2edf66f3527f5017f8dfcd6bb 3 k 600000 v",
    "5cc368fb92acd8fee3a986dc8e971d6cf28c3b44 1 k v",
    # sherlock.
    "7bcdefae3714859f68f1f2377bddae74a1af9391 1 k v 600",
    "8a7fdef25bdef981900f982f5773edaf35000372 1 k v 600",
    "bfb9f817b2e860fe4fc58656b2bf657d3fdc2be1 1 k v",
]
STATES = [
    "PING",
    "SETNX k w",
    "SET k w NX EX 300",
    "SET k v NX EX 300",
    "SETNX k v,SETNX j v",
    "SET k v NX EX 300,SET j v NX EX 200",
]
LOCK = "EVALSHA 149c5a8bf18676fd99e9e6e24923bd64d9b62f94 1 k 40000 {owner}"
UNLOCK = "EVALSHA 6866459238a13a701d42f4971f12d9f3a50e2442 3 k channel latch-{id} 0 40000 {owner} PUBLISH 60000"
RENEW = "EVALSHA 6a3d31570dc6f4b0bd32bcdc8e75667747c6f635 2 k j 40000 {owner} {owner}"


def cases() -> Iterator[str]:
    yield from (f"{commands},SETNX k v" for commands in CONNECTION)
    for before, rest, get, expiry in itertools.product(("PING", "SETNX k v"), ("w NX", "v XX"), ("", "GET"), EXPIRIES):
        yield f"{before},SET k {rest} {get} {expiry}"


def script_cases() -> Iterator[str]:
    for state, script in itertools.product(STATES, SCRIPTS):
        yield f"{state},EVALSHA {script},PTTL k,PTTL j,DEL j"
    # Each unlock of Redisson is followed by its retry.
    calls = list(itertools.product((LOCK, f"{UNLOCK},{UNLOCK}", RENEW), "vw"))
    for number, (depth, *steps) in enumerate(itertools.product((1, 3), calls, calls)):
        locks = [LOCK.format(owner="v")] * depth
        rest = [call.format(owner=owner, id=f"{number}-{at}") for at, (call, owner) in enumerate(steps)]
        yield ",".join([*locks, *rest, "HGET k v,HEXISTS k w,PTTL k,DEL k"])


def rounded(word: bytes) -> bytes:
    """Rounds the rest of an expiry to 100 s, whether it is in seconds or in milliseconds."""
    if not re.fullmatch(rb":\d{3,}", word):
        return word
    return b"about %d" % round(int(word[1:]), -2 if len(word) == 4 else -5)


def replies(port: int, case: str) -> list[bytes]:
    with socket.create_connection((HOST, port), PATIENCE) as server:
        server.sendall(f"{case},GET k,DEL k,QUIT,".replace(",", "\r\n").encode())
        return [rounded(line.split()[0]) for line in server.makefile("rb")]


def compare(redis_port: int, wardlock_port: int, what: str, sequences: Iterator[str]) -> None:
    for case in (listed := list(sequences)):
        expected, got = replies(redis_port, case), replies(wardlock_port, case)
        assert got == expected, f"{case}: Wardlock replies {got}, and Redis {expected}"
    print(f"{len(listed)} sequences of {what} get the same replies from Wardlock and Redis")
