"""Caches: local views that a list and a watch keep up to date.

An event only says which name to read again. Reads are linearizable, so an entry never goes back to an earlier state,
as it would if the events that a list already includes were applied to it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from dataclasses import dataclass
from typing import TYPE_CHECKING, Generic, TypeVar

from . import _reads
from ._clock import now
from ._errors import Closed, Gap
from ._link import Link
from ._runner import Closing, Resource, operation
from ._types import Kind
from ._watch import PAGE, page_call

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")

WAIT = 4
"""The age of an idle cache grows to twice this time."""
READS = 256
"""The maximum number of reads in flight."""


@dataclass(frozen=True)
class Source(Generic[T]):
    """The way to list one kind of name, and to read one name. A name whose state is falsy has no entry."""

    kind: Kind
    path: str
    items: str
    name: str
    read: Callable[[Link, str], Awaitable[T | None]]


VALUES = Source("config", "/config", "configs", "path", _reads.entry)
LOCKS = Source("lock", "/locks", "locks", "lockName", _reads.holders)
SERVICES = Source("service", "/services", "services", "service", _reads.instances)


class Cache(Mapping[str, T], Closing, Resource):
    """A read-only mapping of the names under a prefix, which follows the cluster until you close it.

    Reading it makes no call and never blocks, also during an outage: check `age` if old data can do harm. Any thread
    may read it, and iteration sees a snapshot. Reading a closed cache raises `Closed`.
    """

    def __init__(self, link: Link, source: Source[T], prefix: str, client: object = None) -> None:
        self._client = client  # A client that is collected closes itself.
        self._link, self._runner, self._source, self._prefix = link, link.runner, source, prefix
        self._entries: dict[str, T] = {}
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
        return self._live().copy()

    @operation
    async def close(self) -> None:
        """Stop following the cluster."""
        self._discard()

    def __getitem__(self, name: str) -> T:
        return self._live()[name]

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

    def _live(self) -> dict[str, T]:
        self._runner.check()
        if self._task is None:
            raise Closed("the cache is closed")
        return self._entries

    def _discard(self) -> None:
        task, self._task = self._task, None
        if task and not self._runner.closed:
            task.cancel()

    async def _open(self) -> "Self":
        token = await self._load()
        self._task = self._runner.spawn(self._follow(token))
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
                if not failing and not self._runner.closed:
                    self._runner.log(logging.WARNING, "the cache of %r is not being updated: %s", self._prefix, error)
                failing = True
                await asyncio.sleep(1)

    async def _load(self) -> str:
        started, source = now(), self._source
        items, token = await _reads.listing(self._link, source.path, source.items, prefix=self._prefix)
        states = await self._read(item[source.name] for item in items)
        self._entries = {name: state for name, state in states.items() if state}
        self._current_at = started
        return token

    async def _update(self, token: str) -> str:
        call = page_call({"prefix": self._prefix, "kind": self._source.kind}, token, WAIT)
        page = await self._link.send(call)
        for name, state in (await self._read({event["name"] for event in page["events"]})).items():
            if state:
                self._entries[name] = state
            else:
                self._entries.pop(name, None)
        if len(page["events"]) < PAGE:  # A full page may have left events behind.
            self._current_at = call.last_sent
        return str(page["next"])

    async def _read(self, names: Iterable[str]) -> dict[str, T | None]:
        states: dict[str, T | None] = dict.fromkeys(names)
        unread = iter(list(states))

        async def read() -> None:
            for name in unread:
                states[name] = await self._source.read(self._link, name)

        await asyncio.gather(*(read() for _ in range(min(len(states), READS))))
        return states
