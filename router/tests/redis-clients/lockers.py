"""The programs that take locks with the libraries, and the check that each one passes.

They speak the protocol of ../fronts/locker.py, and hold one lock at a time.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis
from fronts.locker import Locker
from fronts.processes import wait_until

SOURCES = Path(__file__).resolve().parent
# The Java libraries build their keys from this prefix.
PREFIX = "ci:lock:"
PYTHON = ("redis-py", "python-redis-lock", "pottery", "sherlock", "aioredlock")
# Their verb `wait` is a `lock` that blocks until the server wakes it.
WAITING = ("python-redis-lock", "Redisson")
OLD_SHEDLOCKS = ("5.16.0", "6.3.0")
# Their unlock is a plain DEL and their extension a SET XX, so they end or overwrite a rival's lock on Redis, too.
CARELESS = {"ShedLock", *(f"ShedLock {version}" for version in OLD_SHEDLOCKS)}


def programs(built: Path) -> dict[str, list[str]]:
    """The command of each program, without the port."""

    def java(main: str, *first: Path) -> list[str]:
        classpath = ":".join(map(str, [*first, built, (built / "classpath").read_text().strip()]))
        quick = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dio.lettuce.core.jfr=false"]
        quiet = ["-Dslf4j.internal.verbosity=ERROR", "-Djava.util.logging.config.file=/dev/null"]
        return ["java", *quick, *quiet, "-cp", classpath, *main.split()]

    def old_shedlock(version: str) -> list[str]:
        core, provider = built.glob(f"shedlock-*-{version}.jar")
        return java("Locker shedlock", core, provider)

    php = ["php", "-d", "display_errors=stderr", f"{SOURCES}/php/locker.php"]
    return {
        **{name: [sys.executable, f"{SOURCES}/python/locker.py", name] for name in PYTHON},
        "bsm/redislock": [f"{built}/bsm"],
        "redsync": [f"{built}/locker"],
        "node-redlock 4": ["node", f"{SOURCES}/node/locker.js", "redlock"],
        "node-redlock 5": ["node", f"{SOURCES}/node/locker.js", "redlock5"],
        "@sesamecare-oss/redlock": ["node", f"{SOURCES}/node/locker.js", "@sesamecare-oss/redlock"],
        "redis-semaphore": ["node", f"{SOURCES}/node/semaphore.js"],
        "redlock-universal": ["node", f"{SOURCES}/node/universal.js"],
        "node-redis-warlock": ["node", "--no-deprecation", f"{SOURCES}/node/warlock.js"],
        "Laravel with phpredis": [*php, "phpredis"],
        "Laravel with Predis": [*php, "predis"],
        "Spring": java("Locker spring"),
        "Redisson": java("RedissonLocker"),
        "ShedLock with safeUpdate": java("Locker shedlock-safe"),
        "ShedLock": java("Locker shedlock"),
    } | {f"ShedLock {version}": old_shedlock(version) for version in OLD_SHEDLOCKS}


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
        # bsm/redislock releases none of its keys if it has lost one.
        rival.delete(f"{key}:second")
        locker.expect(True, "lock", key)
        assert rival.delete(key) and rival.set(key, "rival", nx=True)
        if extends:
            locker.expect(False, "extend", key)
        # Only some libraries report that there was nothing to release.
        locker.call("unlock", key)
        assert (rival.get(key), rival.pttl(key)) == ("rival", -1), f"{locker.name} has changed a rival's lock"
        rival.delete(key)


def check_refusal(locker: Locker) -> None:
    """For Wardlock only: an expiry of two days must raise an error, and not look like a held lock."""
    key, two_days = f"{PREFIX}refused", 172_800_000
    assert not locker.call("lock", key, two_days) and "24 hours" in locker.answer, f"{locker.name}: {locker.answer}"
    locker.expect(True, "lock", key)
    assert not locker.call("extend", key, two_days) and "24 hours" in locker.answer, f"{locker.name}: {locker.answer}"
    locker.expect(True, "unlock", key)


def check_watchdog(locker: Locker, observer: redis.Redis) -> None:
    key = f"{PREFIX}watched"
    assert locker.call("lock", key, 600_000), locker.answer
    ends = time.monotonic() + observer.pttl(key) / 1000
    wait_until(
        "the watchdog renews", lambda: (left := observer.pttl(key)) > 0 and time.monotonic() + left / 1000 > ends + 2
    )
    locker.expect(True, "unlock", key)


def check_wake_up(locker: Locker, rival: redis.Redis) -> None:
    """For Wardlock only: on Redis, a plain DEL wakes nobody."""
    key = f"lock:{locker.name}"
    assert rival.set(key, "rival", nx=True)
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(locker.call, "wait", key)
        time.sleep(0.5)
        assert not waiter.done(), f"{locker.name} does not wait: {locker.answer}"
        rival.delete(key)
        assert waiter.result(30), f"{locker.name} is not woken: {locker.answer}"
    locker.expect(True, "unlock", key)
