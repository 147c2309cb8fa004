"""Watches: pages of events, read on demand (rule 8)."""

import asyncio
import math
from collections import deque
from typing import TYPE_CHECKING

from ._clock import Duration, now, seconds
from ._errors import Closed, Error, Gap, Json, Unavailable, malformed
from ._link import GIVE_UP, Call, Link, query
from ._runner import Closing, operation
from ._types import Event, parse_event

if TYPE_CHECKING:
    from typing_extensions import Self

WAIT = 30
PAGE = 256
"""The gateway reads this many events from each shard, so only a shorter page has all that there are."""


def page_call(selection: Json, since: str | None, wait: float) -> Call:
    """Make the call for the next page. With a `wait` of 0 and no `since`, it only returns the present watch token."""
    path = query("/watch", **selection, since=since, wait=wait, limit=PAGE)
    return Call("GET", path, limit=2 * (wait + GIVE_UP), patience=wait + GIVE_UP + 1, paced=False)


class Watch(Closing):
    """The events of some names, for `for` or `async for`. Each comes once, and those of one name come in order.

    Iteration waits through outages, and ends when the watch is closed. It raises `Gap` if events are missing, and
    `Closed` if the client is closed. After `Gap`, an interrupt or any other error you can iterate again, and continue
    where you stopped. A watch has one consumer, but any thread may close it.
    """

    def __init__(self, link: Link, selection: Json, since: str, client: object = None) -> None:
        self._client = client  # A client that is collected closes itself.
        self._link, self._runner, self._selection = link, link.runner, selection
        self._page: deque[Event | Error] = deque()
        self._since = self._next = since
        self._fetching: asyncio.Task[None] | None = None
        self._closed = False

    @property
    def token(self) -> str:
        """The watch token to pass as `since` to a later watch. That may repeat some events, but skips none."""
        upcoming = self._next
        return self._since if self._page else upcoming

    @operation
    async def wait(self, timeout: Duration | None = None) -> bool:
        """Wait until the next step of the iteration would not block, for at most `timeout` seconds.

        Returns:
            Whether it would not.
        """
        end = now() + seconds("timeout", timeout)
        while not self._closed:
            self._runner.check()
            if self._page:
                break
            if self._fetching is None or self._fetching.done():
                # The task outlives an interrupted wait, so no page is dropped.
                self._fetching = self._runner.spawn(self._fetch())
            if now() >= end:
                return False
            await asyncio.wait([self._fetching], timeout=None if end == math.inf else end - now())
        return True

    @operation
    async def close(self) -> None:
        """End the iteration, also one that is waiting."""
        self._closed = True
        if self._fetching and not self._runner.closed:
            self._fetching.cancel()

    def __iter__(self) -> "Self":
        return self

    def __next__(self) -> Event:
        if not self._page:
            self.wait()
        return self._take(StopIteration)

    def __aiter__(self) -> "Self":
        return self

    async def __anext__(self) -> Event:
        if not self._page:
            await self.wait.aio()
        return self._take(StopAsyncIteration)

    def _take(self, stop: type[Exception]) -> Event:
        if self._closed:
            raise stop
        self._runner.check()
        if isinstance(item := self._page.popleft(), Error):
            raise item
        return item

    async def _fetch(self) -> None:
        try:
            items, resume = await self._next_page()
        except (Unavailable, Closed):
            return
        except Exception as error:
            items, resume = [malformed("GET /watch", error)], self._next
        self._since = self._next
        self._page.extend(items)
        self._next = resume

    async def _next_page(self) -> tuple[list[Event | Error], str]:
        try:
            page = await self._link.send(page_call(self._selection, self._next, WAIT))
        except Gap as gap:
            # The new position is fixed before the caller hears of the gap and reads the current state.
            resume = gap.problem.get("resume") or (await self._link.send(page_call(self._selection, None, 0)))["next"]
            return [gap], resume
        return [parse_event(event) for event in page["events"]], page["next"]
