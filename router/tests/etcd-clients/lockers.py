"""The programs that use etcd's libraries, and the checks that each one passes.

They speak the protocol of ../fronts/locker.py, and hold any number of locks or leaderships, with a lease for each.
`lock` waits briefly. `extend` renews the lease and checks the key, and a leader proclaims the number. Further verbs:
`wait` is a patient `lock`, `observe` waits for a leader whose value is the number, and `put` writes a key.
With LOCKER_TOKEN and LOCKER_CA in its environment, a program logs in over TLS.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from fronts.locker import Locker

SOURCES = Path(__file__).resolve().parent
# npm's etcd3 begins the keys of its elections like this.
PREFIX = "election/ci-"
# Longer than any wait, so that no expiry hides an unlock that has no effect.
LONG_MILLIS = 600_000


@dataclass
class Program:
    name: str
    family: str
    command: list[str]
    # Whether the lock is the key NAME, and not the oldest key below NAME/. On etcd the two do not exclude each other.
    has_one_key: bool = False
    # Whether the library keeps its lease alive by itself.
    renews: bool = True
    has_tls: bool = True
    # `etcdctl elect` always has a lease of 60 s, for which a resignation that is lost in a fault blocks all others.
    can_contend: bool = True

    def start(self, stack: ExitStack, port: int, *environment: str) -> Locker:
        locker = Locker(stack, self.name, ["env", *environment, *self.command, str(port)])
        locker.family = self.family
        return locker


def programs(built: Path) -> list[Program]:
    def python(library: str) -> list[str]:
        # The generated code of etcd3 is too old for the other implementations of protobuf.
        settings = ["PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION=python", "GRPC_VERBOSITY=NONE"]
        return [*settings, sys.executable, f"{SOURCES}/python/with_{library}.py"]

    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dslf4j.internal.verbosity=ERROR"]
    java += ["-Djava.util.logging.config.file=/dev/null"]
    java += ["-cp", f"{built}:{(built / 'classpath').read_text().strip()}", "Locker"]
    node = ["node", f"{SOURCES}/node/locker.js"]
    return [
        Program("Go Mutex", "lock", [f"{built}/locker", "lock"]),
        Program("Go Election", "election", [f"{built}/locker", "election"]),
        Program("etcdctl lock", "lock", [*python("etcdctl"), "lock"]),
        Program("etcdctl elect", "election", [*python("etcdctl"), "election"], can_contend=False),
        Program("jetcd Lock", "lock", [*java, "lock"]),
        Program("jetcd Election", "election", [*java, "election"]),
        Program("npm etcd3 lock", "lock", [*node, "lock"], has_one_key=True),
        Program("npm etcd3 election", "election", [*node, "election"]),
        Program("Python etcd3", "lock", python("etcd3"), has_one_key=True, renews=False),
        Program("aetcd", "lock", python("aetcd"), has_one_key=True, renews=False, has_tls=False),
    ]


def key_for(locker: Locker, purpose: str) -> str:
    return f"{PREFIX}{purpose}-{locker.name.replace(' ', '-')}"


def acquire(locker: Locker, key: str) -> dict[str, int]:
    verb = "lock" if locker.name.startswith("native") else "wait"
    assert locker.call(verb, key, LONG_MILLIS), f"{locker.name}: {verb} {key}: {locker.answer}"
    return locker.fences()


def check(locker: Locker, rival: Locker) -> None:
    """The two exclude each other, a release wakes the waiter, an observer follows, and fencing tokens rise."""
    key = key_for(locker, "check")
    grants = [acquire(locker, key)]
    rival.expect(False, "lock", key)
    locker.expect(True, "extend", key)
    locker.expect(True, "unlock", key)
    grants.append(acquire(rival, key))
    locker.expect(False, "lock", key)
    with ThreadPoolExecutor() as pool:
        if locker.family == "election":
            observer = pool.submit(locker.expect, True, "observe", key)
            time.sleep(0.5)
            assert not observer.done(), f"{locker.name} does not wait for the proclamation: {locker.answer}"
            rival.expect(True, "extend", key)
            observer.result()
        waiter = pool.submit(acquire, locker, key)
        time.sleep(0.5)
        assert not waiter.done(), f"{locker.name} does not wait for {rival.name}: {locker.answer}"
        rival.expect(True, "unlock", key)
        grants.append(waiter.result())
    rival.expect(False, "lock", key)
    locker.expect(True, "extend", key)
    locker.expect(True, "unlock", key)
    grants.append(acquire(rival, key))
    rival.expect(True, "unlock", key)
    tokens = [grant["token"] for grant in grants if grant]
    assert tokens == sorted(set(tokens)), f"{locker.name} and {rival.name} got the fencing tokens {tokens}"


def expect_error(locker: Locker, verb: str, key: str, message: str) -> None:
    locker.expect(False, verb, key)
    assert message in locker.answer, f"{locker.name}: {verb} {key}: {locker.answer}"
