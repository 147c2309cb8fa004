"""Watches: the events of a feed, for any thread or event loop (rule 8)."""

import sys
from collections import deque
from collections.abc import Callable
from typing import Self

from ._clock import Duration, now, seconds
from ._errors import Error, Json, Unavailable, malformed
from ._feed import Feed, Page
from ._link import Link
from ._operation import Closing, operation
from ._runner import Resource
from ._types import Event, parse_event


class Watch(Closing, Resource):
    """The events of some names, for `for` or `async for`. Each comes once, and those of one name come in order.

    Iteration waits through outages, and ends when the watch is closed. It raises `Gap` if events are missing, and
    `Closed` if the client is closed. After `Gap`, an interrupt or any other error you can iterate again, and continue
    where you stopped. A watch has one consumer, but any thread may close it.

    A few megabytes of events wait for a slow consumer. Further ones stay in the cluster until it has caught up.
    """

    def __init__(self, link: Link, selection: Json, since: str | None, client: object = None) -> None:
        self._client = client  # A client that is collected closes itself.
        self._runner, self._feed = link.runner, Feed(link, selection, since)
        self._page = _OpenPage(since or "")
        self._closed = False

    @property
    def token(self) -> str:
        """The watch token to pass as `since` to a later watch. That may repeat some events, but skips none."""
        return self._page.token()

    @operation
    async def wait(self, timeout: Duration | None = None) -> bool:
        """Wait until the next step of the iteration would not block, for at most `timeout` seconds.

        Returns:
            Whether it would not.
        """
        end = now() + seconds("timeout", timeout)
        while not self._closed:
            self._runner.check()
            if self._page.items:
                break
            if page := self._feed.poll():
                self._page.turn_to(page)
            elif now() >= end:
                return False
            else:
                await self._feed.wait(end)
        return True

    @operation
    async def close(self) -> None:
        """End the iteration, also one that is waiting."""
        self._discard()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not (is_finalizing() or self._closed or self._runner.closed):
            self._runner.post(self._feed.stop)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        if not self._page.items:
            self.wait()
        return self._take(StopIteration)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        if not self._page.items:
            await self.wait.aio()
        return self._take(StopAsyncIteration)

    def _take(self, stop: type[Exception]) -> Event:
        if self._closed:
            raise stop
        self._runner.check()
        if isinstance(item := self._page.items.popleft(), Error):
            raise item
        return item

    async def _open(self) -> Self:
        if not self.token:
            try:
                self._page.turn_to(await self._feed.next_page())
            except BaseException:
                self._discard()
                raise
        self._feed.offer = self._page.offer
        return self

    def _discard(self) -> None:
        self._closed = True
        if not self._runner.closed:
            self._feed.stop()


class _OpenPage:
    """The page from which the consumer takes events in its own thread, and which the I/O thread turns.

    It does not refer to its `Watch`, so that the feed does not keep a dropped watch alive.
    """

    def __init__(self, since: str) -> None:
        self.items: deque[Event | Error] = deque()
        self._since = self._next = since

    def token(self) -> str:
        upcoming = self._next
        return self._since if self.items else upcoming

    def offer(self, page: Page) -> bool:
        """Turn to the page if this one is used up. That saves the consumer a round trip to the I/O thread."""
        if is_used_up := not self.items:
            self.turn_to(page)
        return is_used_up

    def turn_to(self, page: Page) -> None:
        self._since = self._next
        self.items.extend([_parse(event) for event in page.events])
        if page.error and not isinstance(page.error, Unavailable):
            self.items.append(page.error)
        self._next = page.next or self._next


def _parse(event: Json) -> Event | Error:
    try:
        return parse_event(event)
    except Exception as error:
        return malformed("GET /watch", error)
