"""Looks for two holders of one lock while servers are killed.

In each round the holders take a lock each just before the fault, and keep it until the servers have recovered. The
rivals try to take those locks all the time, and pass another one around. All times are from one monotonic clock.
"""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial

from .locker import Locker
from .processes import wait_until

# A lock whose grant or release was lost in a fault blocks the others for this long.
PASSED_MILLIS = 3_000
NUMBERS = itertools.count()

# A fault is prepared on entry. The function that it yields strikes, and returns when the servers have recovered.
Fault = Callable[[], AbstractContextManager[Callable[[], None]]]


@dataclass
class Round:
    """Who takes part. A program that can hold several locks may be both a holder and a rival."""

    prefix: str
    holders: list[Locker]
    rivals: list[Locker]


@dataclass
class Hold:
    """The time in which a program may rely on its lock: from the grant until it unlocks, or the lock may expire."""

    key: str
    holder: str
    begin: float
    end: float
    fences: dict[str, int]


@dataclass
class Totals:
    rounds: int = 0
    holds: int = 0
    # For each round in which a holder could not extend and release its lock after the fault, an example.
    lost: list[str] = field(default_factory=list)
    # For each round in which a fencing number did not rise, an example.
    stale: list[str] = field(default_factory=list)
    # For each round with two holders, an example.
    overlaps: list[str] = field(default_factory=list)


def in_order(holds: list[Hold]) -> list[Hold]:
    return sorted((hold for hold in holds if hold.begin < hold.end), key=lambda hold: (hold.key, hold.begin))


def first_overlap(holds: list[Hold]) -> str | None:
    for first, second in itertools.pairwise(in_order(holds)):
        if first.key == second.key and second.begin < first.end:
            return f"{second.holder} got {first.key} {first.end - second.begin:.3f} s before {first.holder} was done"
    return None


def first_stale_fence(holds: list[Hold]) -> str | None:
    latest: dict[tuple[str, str], int] = {}
    for hold in in_order(holds):
        for kind, number in hold.fences.items():
            if number <= (before := latest.get((hold.key, kind), 0)):
                return f"{hold.holder} got {hold.key} with {kind}={number} after {kind}={before}"
            latest[hold.key, kind] = number
    return None


def hold_briefly(locker: Locker, key: str) -> Hold | None:
    asked = time.monotonic()
    if not locker.call("lock", key, PASSED_MILLIS):
        return None
    begin, fences = time.monotonic(), locker.fences()
    time.sleep(0.02)
    # A library may release the lock if it cannot extend it.
    end = min(time.monotonic(), asked + PASSED_MILLIS / 1000)
    extended = time.monotonic()
    if locker.call("extend", key, PASSED_MILLIS):
        time.sleep(0.02)
        end = min(time.monotonic(), extended + PASSED_MILLIS / 1000)
    locker.call("unlock", key)
    return Hold(key, locker.name, begin, end, fences)


def run_round(fault: Fault, plan: Round, totals: Totals) -> None:
    stem, stop = f"{plan.prefix}round-{next(NUMBERS)}", threading.Event()
    passed = {rival.family: f"{stem}-passed-{rival.family}" for rival in plan.rivals}
    kept = {f"{stem}-kept-{index}": holder for index, holder in enumerate(plan.holders)}
    holds: list[Hold] = []
    # For each kept key and each rival, when its latest complete turn began.
    turns: dict[str | Locker, float] = dict.fromkeys([*kept, *plan.rivals], 0)
    targets = {family: itertools.cycle([key for key in kept if kept[key].family == family]) for family in passed}

    def contend(rival: Locker) -> None:
        while not stop.wait(0.05):
            target, began = next(targets[rival.family]), time.monotonic()
            if kept[target] is not rival:
                holds.extend(filter(None, (hold_briefly(rival, key) for key in (target, passed[rival.family]))))
                turns[target] = turns[rival] = began

    def wait_for_progress() -> None:
        began = time.monotonic()
        wait_until("each rival and each kept lock has had a turn", lambda: min(turns.values()) > began)
        wait_until("locks are passed on", lambda: {it.key for it in holds if it.begin > began} >= {*passed.values()})

    with fault() as strike, ThreadPoolExecutor(len(plan.rivals)) as pool:
        for key, holder in kept.items():
            wait_until(f"{holder.name} has its lock", partial(holder.call, "lock", key, holder.kept_millis))
            holds.append(Hold(key, holder.name, time.monotonic(), 0, holder.fences()))
        contenders = [pool.submit(contend, rival) for rival in plan.rivals]
        try:
            wait_for_progress()
            strike()
            wait_for_progress()
        finally:
            stop.set()
            for contender in contenders:
                contender.result()
    lost = []
    for hold in holds[: len(kept)]:
        hold.end, holder = time.monotonic(), kept[hold.key]
        # The first call may find that its connection has died with a server.
        if not any(holder.call("extend", hold.key, holder.kept_millis) for _ in range(3)):
            lost.append(f"{holder.name}: extend {hold.key}: {holder.answer}")
        if not holder.call("unlock", hold.key):
            lost.append(f"{holder.name}: unlock {hold.key}: {holder.answer}")
    totals.rounds += 1
    totals.holds += len(holds)
    totals.lost.extend(lost[:1])
    totals.overlaps.extend(filter(None, [first_overlap(holds)]))
    totals.stale.extend(filter(None, [first_stale_fence(holds)]))


def by_turns(prefix: str, lockers: list[Locker], *more_rivals: Locker) -> Iterator[Round]:
    """For programs that hold one lock at a time: a quarter of them are the rivals, and all others hold."""
    for turn in itertools.count():
        rivals = lockers[turn % 4 :: 4]
        yield Round(prefix, [locker for locker in lockers if locker not in rivals], [*rivals, *more_rivals])


def run(faults: dict[str, Fault], rounds: Iterator[Round], repeats: int, seconds: float) -> dict[str, Totals]:
    """Runs each fault at least `repeats` times, and repeats all until `seconds` have passed."""
    totals = {name: Totals() for name in faults}
    end = time.monotonic() + seconds
    for repeat in itertools.count():
        if repeat >= repeats and time.monotonic() >= end:
            break
        for name, fault in faults.items():
            run_round(fault, next(rounds), totals[name])
    return totals


def print_table(totals: dict[str, dict[str, Totals]]) -> None:
    print("\n| Server | Fault | Rounds | Grants | Rounds with two holders | Rounds with a lost lock |")
    print("|---|---|---|---|---|---|")
    for name, by_fault in totals.items():
        for fault, total in by_fault.items():
            print(f"| {name} | {fault} | {total.rounds} | {total.holds} | {len(total.overlaps)} | {len(total.lost)} |")


def assert_safe(totals: dict[str, Totals]) -> None:
    for fault, total in totals.items():
        assert not (total.overlaps or total.lost or total.stale), f"{fault}: {total}"
