"""The call of a watch, which stays open, and the pages that it has delivered (rule 8)."""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from ._call import GIVE_UP, SILENCE, Call, query
from ._clock import now
from ._errors import Error, Gap, Json, malformed
from ._link import Link
from ._runner import Waiters

MAX_BYTES = 4 << 20
"""The size of the pages that nobody has taken, from which the call is given up."""
EVENT_BYTES = 512
"""About the size of an event without its name and its value."""
PAGE = 256
"""The number of events up to which waiting pages are joined, so that a consumer that is behind takes fewer steps."""
CALL_INTERVAL = 0.1
"""The shortest time between two calls, in case each ends at once."""


@dataclass(slots=True)
class Page:
    """Some events or an error, and the token from which the watch continues after them."""

    next: str
    events: list[Json] = field(default_factory=list)
    error: Error | None = None
    complete_at: float = -math.inf
    """The pages so far have every event that was complete at this time."""
    size: int = 0
    joinable: bool = False
    """An error and a starting position stay apart, so that the consumer has a token from before each event."""


class Feed:
    """The pages of one watch. It is used only in the I/O thread.

    An error or too many waiting pages end the call. It is made again when the consumer has taken all that there is.
    Without a token to start from, the first page has no events, and only tells the position.
    """

    def __init__(self, link: Link, selection: Json, since: str | None) -> None:
        self._link, self._selection, self._next = link, selection, since or None
        self._pages: deque[Page] = deque()
        self._bytes = 0
        self._unreported: Gap | None = None
        self._last_call = -math.inf
        self._task: asyncio.Task[None] | None = None
        self._waiters = Waiters()
        self.offer: Callable[[Page], bool] = lambda _: False
        """Gets each new page that is next in line, and returns whether it takes the page without a `poll`."""

    def poll(self) -> Page | None:
        """Take a page. If there is none, see to it that the call is open."""
        self._link.runner.check()
        if self._pages:
            page = self._pages.popleft()
            self._bytes -= page.size
            return page
        if self._task is None or self._task.done():
            self._task = self._link.runner.spawn(self._listen())
            self._task.add_done_callback(lambda _: self._waiters.wake())
        return None

    async def wait(self, end: float = math.inf) -> None:
        """Wait until another `poll` is worthwhile, at most until the time `end`."""
        await self._waiters.wait(end)

    async def next_page(self) -> Page:
        """Wait for a page, and raise its error if it has one."""
        while (page := self.poll()) is None:
            await self.wait()
        if page.error:
            raise page.error
        return page

    def stop(self) -> None:
        """Give up the call for good."""
        self._pages.clear()
        if self._task:
            self._task.cancel()

    def path(self) -> str:
        return query("/watch", **self._selection, since=self._next)

    def receive(self, call: Call, body: Json) -> bool:
        if self._next:
            events, complete_at = body["events"], call.complete_at(body)
            size = sum(EVENT_BYTES + len(event.get("name", "")) + len(event.get("value", b"")) for event in events)
            self._keep(Page(body["next"], events, complete_at=complete_at, size=size, joinable=True))
        else:
            self._keep(Page(body["next"], error=self._unreported))
            self._unreported = None
        call.deadline = math.inf
        return self._bytes < MAX_BYTES

    async def _listen(self) -> None:
        # A gateway ends the call before a planned close, and the consumer may not look for a long time.
        while await self._call() and self._bytes < MAX_BYTES:
            pass

    async def _call(self) -> bool:
        """Make the call once, and return whether it has ended without an error."""
        if (pause := self._last_call + CALL_INTERVAL - now()) > 0:
            await asyncio.sleep(pause)
        self._last_call = now()
        patience = SILENCE if self._next else GIVE_UP + 1
        limit = 2 * patience if self._next else min(self._link.timeout, 2 * GIVE_UP)
        call = Call("GET", self.path(), limit=limit, patience=patience, paced=False, attaches=True, receiver=self)
        try:
            await self._link.send(call)
        except Gap as gap:
            if resume := gap.problem.get("resume"):
                self._keep(Page(resume, error=gap))
            else:  # The new position is fixed before the consumer hears of the gap and reads the current state.
                self._next, self._unreported = None, gap
        except Exception as error:
            self._keep(Page(self._next or "", error=malformed("GET /watch", error)))
        else:
            return True
        return False

    def _keep(self, page: Page) -> None:
        if self._pages or not self.offer(page):
            self._queue(page)
        self._next = page.next or None
        self._waiters.wake()

    def _queue(self, page: Page) -> None:
        last = self._pages[-1] if self._pages else None
        if last and last.joinable and page.joinable and len(last.events) + len(page.events) <= PAGE:
            last.events += page.events
            last.size += page.size
            last.next, last.complete_at = page.next, max(last.complete_at, page.complete_at)
        else:
            self._pages.append(page)
        self._bytes += page.size
