"""Looks for two holders of one lock while servers are killed.

In each round one program takes a lock just before the fault, and keeps it until the servers have recovered. The others
try to take that lock all the time, and pass a second one around. All times are from one monotonic clock.
"""

import itertools
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from lockers import PREFIX, Locker
from servers import Fault, wait_until

KEPT_MILLIS = 600_000
# A lock whose grant or release was lost in a fault blocks the others for this long.
PASSED_MILLIS = 3_000
KEYS = (f"{PREFIX}round-{number}" for number in itertools.count())


@dataclass
class Hold:
    """The time in which a program may rely on its lock: from the grant until it unlocks, or the lock may expire."""

    key: str
    holder: str
    begin: float
    end: float


@dataclass
class Totals:
    rounds: int = 0
    holds: int = 0
    # Rounds in which the first holder could not extend and release its lock after the fault.
    lost: int = 0
    # For each round with two holders, an example.
    overlaps: list[str] = field(default_factory=list)


def first_overlap(holds: list[Hold]) -> str | None:
    ordered = sorted((hold for hold in holds if hold.begin < hold.end), key=lambda hold: (hold.key, hold.begin))
    for first, second in itertools.pairwise(ordered):
        if first.key == second.key and second.begin < first.end:
            return f"{second.holder} got {first.key} {first.end - second.begin:.3f} s before {first.holder} was done"
    return None


def hold_briefly(locker: Locker, key: str) -> Hold | None:
    asked = time.monotonic()
    if not locker.call("lock", key, PASSED_MILLIS):
        return None
    begin = time.monotonic()
    time.sleep(0.02)
    # A library may release the lock if it cannot extend it.
    end = min(time.monotonic(), asked + PASSED_MILLIS / 1000)
    extended = time.monotonic()
    if locker.call("extend", key, PASSED_MILLIS):
        time.sleep(0.02)
        end = min(time.monotonic(), extended + PASSED_MILLIS / 1000)
    locker.call("unlock", key)
    return Hold(key, locker.name, begin, end)


def run_round(fault: Fault, holder: Locker, rivals: list[Locker], totals: Totals) -> None:
    kept = next(KEYS)
    passed, stop = f"{kept}-passed", threading.Event()
    holds: list[Hold] = []
    turns: Counter[str] = Counter()

    def contend(rival: Locker) -> None:
        while not stop.wait(0.05):
            holds.extend(filter(None, (hold_briefly(rival, key) for key in (kept, passed))))
            turns[rival.name] += 1

    def wait_for_progress() -> None:
        """Each rival begins and ends a turn, and the lock that they pass around is granted again."""
        before, began = turns.copy(), time.monotonic()
        wait_until("each rival has tried", lambda: all(turns[it.name] > before[it.name] + 1 for it in rivals))
        wait_until("a lock is granted", lambda: any(hold.begin > began for hold in holds))

    with fault() as strike, ThreadPoolExecutor(len(rivals)) as pool:
        wait_until("the first holder has its lock", lambda: holder.call("lock", kept, KEPT_MILLIS))
        begin = time.monotonic()
        contenders = [pool.submit(contend, rival) for rival in rivals]
        try:
            wait_for_progress()
            strike()
            wait_for_progress()
        finally:
            stop.set()
    for contender in contenders:
        contender.result()
    holds.append(Hold(kept, holder.name, begin, time.monotonic()))
    # The first call may find that its connection has died with a server.
    extended = any(holder.call("extend", kept, KEPT_MILLIS) for _ in range(3))
    released = holder.call("unlock", kept)
    totals.rounds += 1
    totals.holds += len(holds)
    totals.lost += not (extended and released)
    totals.overlaps.extend(filter(None, [first_overlap(holds)]))


def run(faults: dict[str, Fault], lockers: list[Locker], repeats: int, seconds: float) -> dict[str, Totals]:
    """Runs each fault at least `repeats` times, and repeats all until `seconds` have passed."""
    totals = {name: Totals() for name in faults}
    end = time.monotonic() + seconds
    for repeat in itertools.count():
        if repeat >= repeats and time.monotonic() >= end:
            break
        for offset, (name, fault) in enumerate(faults.items()):
            holder = lockers[(repeat + 2 * offset) % len(lockers)]
            run_round(fault, holder, [locker for locker in lockers if locker is not holder], totals[name])
    return totals
