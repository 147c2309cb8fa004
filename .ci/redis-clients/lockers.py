"""The programs that take locks with the libraries, and the check that each one passes.

A program gets the server's port as its last argument. It reads lines `lock|extend|unlock KEY MILLISECONDS`, calls its
library once for each, and prints `yes`, or `no` and a reason. It holds one lock at a time.
"""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import redis

SOURCES = Path(__file__).resolve().parent
# The Java libraries build their keys from this prefix.
PREFIX = "ci:lock:"
OLD_SHEDLOCKS = ("5.16.0", "6.3.0")
# Their unlock is a plain DEL and their extension a SET XX, so they end or overwrite a rival's lock on Redis, too.
CARELESS = {"ShedLock", *(f"ShedLock {version}" for version in OLD_SHEDLOCKS)}


class Locker:
    def __init__(self, stack: ExitStack, name: str, command: list[str]) -> None:
        self.name, self.answer = name, ""
        self.child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.callback(self.child.wait)
        stack.callback(self.child.kill)

    def call(self, verb: str, key: str, millis: int = 60_000) -> bool:
        assert self.child.stdin and self.child.stdout
        print(verb, key, millis, file=self.child.stdin, flush=True)
        self.answer = self.child.stdout.readline().strip()
        assert self.answer.startswith(("yes", "no")), f"{self.name} has ended, or printed {self.answer!r}"
        return self.answer == "yes"

    def warm_up(self) -> None:
        """Starting takes so much CPU that commands may time out meanwhile, so the results do not count."""
        for verb in ("lock", "unlock"):
            self.call(verb, f"{PREFIX}warm-up-{self.child.pid}")

    def expect(self, done: bool, verb: str, key: str) -> None:
        assert self.call(verb, key) == done, f"{self.name}: {verb} {key}: {self.answer}"


def programs(built: Path) -> dict[str, list[str]]:
    """The command of each program, without the port."""

    def java(library: str, *first: Path) -> list[str]:
        classpath = ":".join(map(str, [*first, built, (built / "classpath").read_text().strip()]))
        quick = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dio.lettuce.core.jfr=false"]
        quiet = ["-Dslf4j.internal.verbosity=ERROR", "-Djava.util.logging.config.file=/dev/null"]
        return ["java", *quick, *quiet, "-cp", classpath, "Locker", library]

    def old_shedlock(version: str) -> list[str]:
        core, provider = built.glob(f"shedlock-*-{version}.jar")
        return java("shedlock", core, provider)

    return {
        "redis-py": [sys.executable, f"{SOURCES}/python/locker.py"],
        "redsync": [f"{built}/locker"],
        "node-redlock 4": ["node", f"{SOURCES}/node/locker.js", "4"],
        "node-redlock 5": ["node", f"{SOURCES}/node/locker.js", "5"],
        "redis-semaphore": ["node", f"{SOURCES}/node/semaphore.js"],
        "Spring": java("spring"),
        "ShedLock with safeUpdate": java("shedlock-safe"),
        "ShedLock": java("shedlock"),
    } | {f"ShedLock {version}": old_shedlock(version) for version in OLD_SHEDLOCKS}


def start_all(stack: ExitStack, commands: dict[str, list[str]], port: int) -> list[Locker]:
    lockers = [Locker(stack, name, [*command, str(port)]) for name, command in commands.items()]
    with ThreadPoolExecutor(len(lockers)) as pool:
        list(pool.map(Locker.warm_up, lockers))
    return lockers


def check(locker: Locker, rival: redis.Redis) -> None:
    """Takes, extends and releases a lock, and leaves a rival's lock alone."""
    key = PREFIX + locker.name.replace(" ", "-")
    locker.expect(True, "lock", key)
    assert not rival.set(key, "rival", nx=True), f"{locker.name}: a rival gets the lock"
    assert rival.pexpire(key, 20_000)
    locker.expect(True, "extend", key)
    assert 20_000 < rival.pttl(key) <= 60_000, f"{locker.name}: the lock is not extended"
    locker.expect(True, "unlock", key)
    assert rival.set(key, "rival", nx=True), f"{locker.name}: the lock is not released"
    locker.expect(False, "lock", key)
    assert rival.delete(key)
    if locker.name.startswith("ShedLock"):
        assert locker.call("lock-at-least-half", key, 600_000), f"{locker.name}: {locker.answer}"
        locker.expect(True, "unlock", key)
        assert 0 < rival.pttl(key) <= 300_000, f"{locker.name}: the lock does not stay for lockAtLeastFor"
        assert rival.delete(key)
    if locker.name in CARELESS:
        return
    for extends in (True, False):
        locker.expect(True, "lock", key)
        assert rival.delete(key) and rival.set(key, "rival", nx=True)
        if extends:
            locker.expect(False, "extend", key)
        # Only some libraries report that there was nothing to release.
        locker.call("unlock", key)
        assert (rival.get(key), rival.pttl(key)) == ("rival", -1), f"{locker.name} has changed a rival's lock"
        rival.delete(key)
