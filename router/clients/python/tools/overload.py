"""Measures how one client keeps its deadlines when it is offered more locks than it can serve.

Each call takes and releases a lock with a new name. "Short deadlines" in loadtest/FIGURES.md has the method and the
targets.
"""

import argparse
import asyncio
import itertools
import resource
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from statistics import median

import wardlock

MAX_DELAY = 0.1
MIN_SHARE = 0.8
MAX_LATE_SHARE = 0.01
OVERLOADS = 3
CONCURRENCIES = (32, 128, 256, 384)
THREADS = 300
CALLERS = ("timeout", "wait", "threads")


class Round:
    """The calls of one rate, or of one number of callers.

    Tasks have an `asyncio.timeout`, and with `wait` also a shorter wait. Threads have their time left as their wait.
    """

    def __init__(self, client: wardlock.Client, callers: str, deadline: float) -> None:
        self._client, self._callers, self._deadline = client, callers, deadline
        self._wait = 0.6 * deadline if callers == "wait" else None
        self._prefix, self._numbers = f"overload/{uuid.uuid4().hex[:8]}/", itertools.count()
        self.in_time = self.refused = self.failed = self.late = 0

    async def repeat(self, concurrency: int, seconds: float, in_time: float) -> float:
        """Return the rate of the calls that take at most `in_time`, among callers that never pause."""

        async def in_task() -> None:
            while (now := time.monotonic()) < start + seconds:
                await self._call_in_task(now + self._deadline)
                durations.append(time.monotonic() - now)

        def in_thread() -> None:
            while (now := time.monotonic()) < start + seconds:
                self._call_in_thread(now + self._deadline)
                durations.append(time.monotonic() - now)

        durations: list[float] = []
        start = time.monotonic()
        if self._callers == "threads":
            with ThreadPoolExecutor(concurrency) as pool:
                await asyncio.gather(*(asyncio.wrap_future(pool.submit(in_thread)) for _ in range(concurrency)))
        else:
            await asyncio.gather(*(in_task() for _ in range(concurrency)))
        return (self.in_time - sum(each > in_time for each in durations)) / (time.monotonic() - start)

    async def offer(self, rate: float, seconds: float) -> None:
        """Start calls at a steady rate. Each deadline counts from the time at which its call was due to start."""
        if self._callers == "threads":
            self._offer_to_threads(rate, seconds)
            return
        tasks: set[asyncio.Task[None]] = set()
        for arrival in arrivals(rate, seconds):
            if (pause := arrival - time.monotonic()) > 0:
                await asyncio.sleep(pause)
            tasks.add(task := asyncio.create_task(self._call_in_task(arrival + self._deadline)))
            task.add_done_callback(tasks.discard)
        await asyncio.gather(*tasks)

    def count_held(self) -> int:
        return len(self._client.call("GET", f"/locks?limit=1000&prefix={self._prefix}")["locks"])

    def _offer_to_threads(self, rate: float, seconds: float) -> None:
        """Start all threads first, because a busy process takes longer than a deadline to start them."""

        def work() -> None:
            while due := deadlines.get():
                self._call_in_thread(due)

        deadlines: SimpleQueue[float | None] = SimpleQueue()
        threads = [threading.Thread(target=work, daemon=True) for _ in range(THREADS)]
        for thread in threads:
            thread.start()
        for arrival in arrivals(rate, seconds):
            if (pause := arrival - time.monotonic()) > 0:
                time.sleep(pause)
            deadlines.put(arrival + self._deadline)
        for _ in threads:
            deadlines.put(None)
        for thread in threads:
            thread.join()

    async def _call_in_task(self, due: float) -> None:
        try:
            async with asyncio.timeout_at(due), self._client.lock(self._name(), wait=self._wait):
                pass
        except (TimeoutError, wardlock.Error) as error:
            self._count(due, error)
        else:
            self._count(due, None)

    def _call_in_thread(self, due: float) -> None:
        if (left := due - time.monotonic()) <= 0:
            self._count(due, TimeoutError())
            return
        try:
            with self._client.lock(self._name(), wait=left):
                pass
        except wardlock.Error as error:
            self._count(due, error)
        else:
            self._count(due, None)

    def _name(self) -> str:
        return f"{self._prefix}{next(self._numbers)}"

    def _count(self, due: float, error: Exception | None) -> None:
        delay = time.monotonic() - due
        if delay <= 0 and error is None:
            self.in_time += 1
        elif delay <= 0 and isinstance(error, wardlock.Unavailable):
            self.refused += 1
        else:
            self.failed += 1
        self.late += delay > MAX_DELAY


def arrivals(rate: float, seconds: float) -> Iterator[float]:
    start = time.monotonic()
    for index in range(int(rate * seconds)):
        yield start + index / rate


async def measure(callers: str, deadline: float, duration: float, load: float) -> bool:
    """Print the figures, and return whether they meet the targets."""
    print("| best/s | offered/s | in time/s | refused early | other failures | over 100 ms late | left held | MB |")
    print("|---" * 8 + "|")
    shares: list[float] = []
    late_shares: list[float] = []
    all_held = 0
    async with wardlock.Client() as client:

        async def rate_of(count: int) -> float:
            # These callers give the client no short deadline, so it refuses nothing.
            return await Round(client, callers, 60).repeat(count, duration, deadline)

        _, best_count = max([(await rate_of(count), count) for count in CONCURRENCIES])
        for _ in range(OVERLOADS):
            # The machine's speed drifts, so each overload has a best rate of its own.
            best = await rate_of(best_count)
            calls = Round(client, callers, deadline)
            await calls.offer(load * best, duration)
            await asyncio.sleep(1)
            rate, held = calls.in_time / duration, calls.count_held()
            megabytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
            figures = best, load * best, rate, calls.refused, calls.failed, calls.late, held, megabytes
            print("|", " | ".join(f"{figure:.0f}" for figure in figures), "|")
            shares.append(rate / best)
            late_shares.append(calls.late / (load * best * duration))
            all_held += held
    print(f"\nat {load:g} times the best rate, {100 * median(shares):.0f} % of it succeeds in time")
    return median(shares) >= MIN_SHARE and median(late_shares) <= MAX_LATE_SHARE and all_held == 0


def positive(text: str) -> float:
    if not 0 < (number := float(text)) < float("inf"):
        raise argparse.ArgumentTypeError("it must be positive")
    return number


def main() -> None:
    parser = argparse.ArgumentParser(prog="overload BINARY", description=__doc__)
    parser.add_argument("--deadline", type=positive, default=0.25, help="the seconds that each call has")
    parser.add_argument("--duration", type=positive, default=6, help="the seconds of each round")
    parser.add_argument("--load", type=positive, default=2, help="the offered rate, as a multiple of the best")
    parser.add_argument("--callers", choices=CALLERS, default="timeout", help="what gives a call its deadline")
    args = parser.parse_args()
    if not asyncio.run(measure(args.callers, args.deadline, args.duration, args.load)):
        sys.exit("the client does not withstand the overload")


if __name__ == "__main__":
    main()
