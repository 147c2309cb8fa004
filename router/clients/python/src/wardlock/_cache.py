"""Caches: local views that a follower keeps up to date."""

import asyncio
import logging
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import Any, Protocol, Self

from ._clock import Duration, now, seconds
from ._errors import Closed
from ._link import Link
from ._operation import Closing, operation
from ._runner import Resource
from ._table import Table


class Follower[S, T](Protocol):
    """The way in which one kind of cache fills its table. It stores an `S` for each entry of type `T`."""

    link: Link
    prefix: str
    table: Table[S]

    async def follow(self) -> None:
        """Load the table if necessary, and update it for some time. The next call continues from there."""

    def hand_out(self, stored: S, /) -> T:
        """Return an entry with which its caller can change nothing for others."""


class Cache[T](Mapping[str, T], Closing, Resource):
    """A read-only mapping of the names under a prefix, which follows the cluster until you close it.

    Reading it makes no call and never blocks, also during an outage: check `age` if old data can do harm. Any thread
    may read it, and iteration sees a snapshot. `changes` tells you when it has changed. Reading a closed cache raises
    `Closed`.

    `snapshot`, `items`, `values` and `changes` show one state, which in a cache of values has only whole transactions.
    The cache can change between two lookups, also those that `dict(cache)` makes.
    """

    def __init__(self, follower: Follower[Any, T], client: object = None) -> None:
        self._client = client  # A client that is collected closes itself.
        self._follower, self._runner, self._table = follower, follower.link.runner, follower.table
        self._task: asyncio.Task[Exception] | None = None

    @property
    def age(self) -> float:
        """An upper bound in seconds: the cache has every change that was complete this long ago.

        It stays below about 10 seconds while the cluster is reachable, and keeps growing while it is not.
        """
        return now() - self._table.complete_at

    def snapshot(self) -> dict[str, T]:
        """Return a copy that does not change."""
        return {name: self._follower.hand_out(entry) for name, entry in self._live().copy().items()}

    def changes(self) -> Changes[T]:
        """Return an iterator, for `for` or `async for`, that gives a snapshot at once and another after each change."""
        return Changes(self)

    @operation
    async def close(self) -> None:
        """Stop following the cluster."""
        self._discard()

    def __getitem__(self, name: str) -> T:
        if (entry := self._live().get(name)) is None:
            raise KeyError(name)
        return self._follower.hand_out(entry)

    def __len__(self) -> int:
        return self._live().size

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    def keys(self) -> KeysView[str]:
        """Return the names of a snapshot."""
        return self._live().copy().keys()

    def values(self) -> ValuesView[T]:
        """Return the entries of a snapshot."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, T]:
        """Return the names and entries of a snapshot."""
        return self.snapshot().items()

    def _live(self) -> Table[Any]:
        self._runner.check()
        if self._task is None:
            raise Closed("the cache is closed")
        return self._table

    def _discard(self) -> None:
        task, self._task = self._task, None
        if task and not self._runner.closed:
            task.cancel()

    async def _open(self) -> Self:
        self._runner.check()
        task = self._task = self._runner.spawn(self._follow())
        task.add_done_callback(lambda _: self._table.waiters.wake())
        try:
            while not self._table.updates:
                if task.done():
                    raise task.result()
                await self._table.waiters.wait()
        except BaseException:
            self._discard()
            raise
        return self

    async def _follow(self) -> Exception:
        """Follow the cluster until the first load fails or the client is closed, and return that error."""
        table, prefix = self._table, self._follower.prefix
        reported: float | None = None
        while True:
            try:
                await self._follower.follow()
            except Exception as error:
                if self._runner.closed or not table.updates:
                    return error
                if reported != table.complete_at:  # One warning is enough for each outage.
                    self._runner.log(logging.WARNING, "the cache of %r is not being updated: %s", prefix, error)
                reported = table.complete_at
                await asyncio.sleep(1)


class Changes[T]:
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
            if cache._table.updates != self._seen:
                break
            if now() >= end:
                return False
            await cache._table.waiters.wait(end)
        return True

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> dict[str, T]:
        self.wait()
        return self._take(StopIteration)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> dict[str, T]:
        await self.wait.aio()
        return self._take(StopAsyncIteration)

    def _take(self, stop: type[Exception]) -> dict[str, T]:
        # The count comes first, so that an update during the snapshot leads to another.
        updates = self._cache._table.updates
        try:
            snapshot = self._cache.snapshot()
        except Closed:
            if self._cache._task is None:
                raise stop from None
            raise
        self._seen = updates
        return snapshot
