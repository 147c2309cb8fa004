"""The programs that take locks with the libraries, and the check that each one passes.

They speak the protocol of ../fronts/locker.py, and hold one lock at a time.
"""

import sys
from pathlib import Path

import redis
from fronts.locker import Locker

SOURCES = Path(__file__).resolve().parent
# The Java libraries build their keys from this prefix.
PREFIX = "ci:lock:"
OLD_SHEDLOCKS = ("5.16.0", "6.3.0")
# Their unlock is a plain DEL and their extension a SET XX, so they end or overwrite a rival's lock on Redis, too.
CARELESS = {"ShedLock", *(f"ShedLock {version}" for version in OLD_SHEDLOCKS)}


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
