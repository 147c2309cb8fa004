"""Caches: local views that a list and a watch keep up to date."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from typing import TYPE_CHECKING, Generic, TypeVar

from . import _reads
from ._clock import Duration, now, seconds
from ._errors import Closed, Gap, Json
from ._link import Link
from ._runner import Closing, Resource, operation, resolve
from ._sources import Source, State
from ._watch import PAGE, page_call

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")

WAIT = 4
"""The age of an idle cache grows to twice this time."""
READS = PAGE
"""The maximum number of reads in flight. A page needs at most one for each event."""


class Cache(Mapping[str, T], Closing, Resource):
    """A read-only mapping of the names under a prefix, which follows the cluster until you close it.

    Reading it makes no call and never blocks, also during an outage: check `age` if old data can do harm. Any thread
    may read it, and iteration sees a snapshot. `changes` tells you when it has changed. Reading a closed cache raises
    `Closed`.
    """

    def __init__(self, link: Link, source: Source[T], prefix: str, client: object = None) -> None:
        self._client = client  # A client that is collected closes itself.
        self._link, self._runner, self._source, self._prefix = link, link.runner, source, prefix
        self._states: dict[str, State[T]] = {}
        self._updates = 0
        self._waiters: set[asyncio.Future[None]] = set()
        self._current_at = now()
        self._task: asyncio.Task[None] | None = None

    @property
    def age(self) -> float:
        """An upper bound in seconds: the cache has every change that was complete this long ago.

        It stays below about 10 seconds while the cluster is reachable, and keeps growing while it is not.
        """
        return now() - self._current_at

    def snapshot(self) -> dict[str, T]:
        """Return a copy that does not change."""
        return {name: state.entry for name, state in self._live().copy().items()}

    def changes(self) -> "Changes[T]":
        """Return an iterator, for `for` or `async for`, that gives a snapshot at once and another after each change."""
        return Changes(self)

    @operation
    async def close(self) -> None:
        """Stop following the cluster."""
        self._discard()

    def __getitem__(self, name: str) -> T:
        return self._live()[name].entry

    def __len__(self) -> int:
        return len(self._live())

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def keys(self) -> KeysView[str]:
        """Return the names of a snapshot."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[T]:
        """Return the entries of a snapshot."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, T]:
        """Return the names and entries of a snapshot."""
        return self.snapshot().items()

    def _live(self) -> dict[str, State[T]]:
        self._runner.check()
        if self._task is None:
            raise Closed("the cache is closed")
        return self._states

    def _discard(self) -> None:
        task, self._task = self._task, None
        if task and not self._runner.closed:
            task.cancel()

    def _wake(self) -> None:
        for waiter in self._waiters:
            resolve(waiter)

    async def _open(self) -> "Self":
        token = await self._load()
        self._task = self._runner.spawn(self._follow(token))
        self._task.add_done_callback(lambda _: self._wake())
        return self

    async def _follow(self, token: str | None) -> None:
        failing = False
        while not self._runner.closed:
            try:
                token = await (self._update(token) if token else self._load())
                failing = False
            except Gap:
                token = None
            except Exception as error:
                if self._runner.closed:
                    return
                if not failing:
                    self._runner.log(logging.WARNING, "the cache of %r is not being updated: %s", self._prefix, error)
                failing = True
                await asyncio.sleep(1)

    async def _load(self) -> str:
        started, source = now(), self._source
        items, token = await _reads.listing(self._link, source.path, source.items, prefix=self._prefix)
        states = await _read_each((item[source.name] for item in items), lambda name: source.read(self._link, name))
        self._states = {name: state for name, state in states.items() if state}
        self._current_at = started
        self._updates += 1
        self._wake()
        return token

    async def _update(self, token: str) -> str:
        call = page_call({"prefix": self._prefix, "kind": self._source.kind}, token, WAIT)
        page = await self._link.send(call)
        events: dict[str, list[Json]] = {}
        for event in page["events"]:
            events.setdefault(event["name"], []).append(event)

        def apply(name: str) -> Awaitable[State[T] | None]:
            return self._source.apply(self._link, name, self._states.get(name), events[name])

        for name, state in (await _read_each(events, apply)).items():
            if state:
                self._states[name] = state
            else:
                self._states.pop(name, None)
        if len(page["events"]) < PAGE:  # A full page may have left events behind.
            self._current_at = call.last_sent
        if events:
            self._updates += 1
            self._wake()
        return str(page["next"])


class Changes(Generic[T]):
    """The snapshots of a cache, for `for` or `async for`: the present one, and then one after each change.

    Nothing queues up for a slow consumer: its next snapshot has all changes since its last, so it never misses the
    latest. Two snapshots in a row can be equal. Iteration waits through outages, ends when the cache is closed, and
    raises `Closed` if the client is. Each consumer needs its own iterator from `Cache.changes`.
    """

    def __init__(self, cache: Cache[T]) -> None:
        self._cache, self._runner = cache, cache._runner
        self._seen = -1

    @operation
    async def wait(self, timeout: Duration | None = None) -> bool:
        """Wait until the next step of the iteration would not block, for at most `timeout` seconds.

        Returns:
            Whether it would not.
        """
        cache, end = self._cache, now() + seconds("timeout", timeout)
        while cache._task:
            self._runner.check()
            if cache._updates != self._seen:
                break
            if now() >= end:
                return False
            cache._waiters.add(woken := self._runner.loop.create_future())
            try:
                await asyncio.wait([woken], timeout=None if end == math.inf else end - now())
            finally:
                cache._waiters.remove(woken)
        return True

    def __iter__(self) -> "Self":
        return self

    def __next__(self) -> dict[str, T]:
        self.wait()
        return self._take(StopIteration)

    def __aiter__(self) -> "Self":
        return self

    async def __anext__(self) -> dict[str, T]:
        await self.wait.aio()
        return self._take(StopAsyncIteration)

    def _take(self, stop: type[Exception]) -> dict[str, T]:
        # The count comes first, so that an update during the snapshot leads to another.
        updates = self._cache._updates
        try:
            snapshot = self._cache.snapshot()
        except Closed:
            if self._cache._task is None:
                raise stop from None
            raise
        self._seen = updates
        return snapshot


async def _read_each(names: Iterable[str], read: Callable[[str], Awaitable[T | None]]) -> dict[str, T | None]:
    results: dict[str, T | None] = dict.fromkeys(names)
    unread = iter(list(results))

    async def work() -> None:
        for name in unread:
            results[name] = await read(name)

    await asyncio.gather(*(work() for _ in range(min(len(results), READS))))
    return results
