"""The event loop of the I/O thread."""

import asyncio
import contextlib
import math
import select
import selectors
from collections.abc import Callable, Collection
from typing import Any

from ._clock import now
from ._threads import Callback, local, original, start_thread

MAX_SKIPPED_POLLS = 8
WAIT_STEP = 0.1

try:
    _poll = original("select", "poll")
    _EVENTS = {select.POLLIN: selectors.EVENT_READ, select.POLLOUT: selectors.EVENT_WRITE}
except AttributeError:  # Windows has only `select`.
    _poll = None


class _Selector(selectors.SelectSelector):
    """Polls without gevent or eventlet, and rarely while callbacks are ready.

    Each poll gives the GIL away, and in a busy process it comes back only after the application's next long call.
    """

    polls = 0
    _skipped = 0

    def __init__(self) -> None:
        super().__init__()
        self._poll = _poll and _poll()

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = super().register(fileobj, events, data)
        if self._poll:
            self._poll.register(key.fd, sum(flag for flag, event in _EVENTS.items() if events & event))
        return key

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        key = super().unregister(fileobj)
        if self._poll:
            self._poll.unregister(key.fd)
        return key

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0 and self._skipped < MAX_SKIPPED_POLLS:
            self._skipped += 1
            return []
        self._skipped = 0
        self.polls += 1
        if _poll is None:
            return super().select(timeout)
        keys, ready = self.get_map(), self._poll.poll(timeout and timeout * 1000)
        return [(key := keys[fd], _EVENTS.get(flags, key.events)) for fd, flags in ready]


class Loop(asyncio.SelectorEventLoop):
    """A loop that shares no executor or lock with the application."""

    def __init__(self) -> None:
        self._polling = _Selector()
        super().__init__(self._polling)
        self.set_debug(False)  # It would log in this thread.
        self.last_stall = -math.inf

    async def wait_any(self, futures: Collection[asyncio.Future[Any]], timeout: float) -> None:
        """Wait for one of the futures. Time in which this thread is blocked or busy does not count."""
        while timeout > 0 and not any(future.done() for future in futures):
            start = now()
            await asyncio.wait(futures, timeout=min(timeout, WAIT_STEP), return_when=asyncio.FIRST_COMPLETED)
            timeout -= WAIT_STEP
            if now() > start + 3 * WAIT_STEP:
                self.last_stall = now()

    def after_reading(self, callback: Callback) -> None:
        """Call back when what has arrived by now is handled. After a pause, timers are due before anything is read."""
        polls = self._polling.polls + 2

        def check() -> None:
            if self._polling.polls < polls:
                self.call_later(0.001, check)
            else:
                callback()

        check()

    def run_in_executor(self, executor: object, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        """Run a name lookup or a token function. The standard executor refuses work once the main thread has ended."""
        future = self.create_future()

        def run() -> None:
            local.serves = self
            settle: Callable[[Any], object]
            try:
                settle, outcome = future.set_result, func(*args)
            except Exception as error:
                settle, outcome = future.set_exception, error
            local.serves = None
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self.call_soon_threadsafe(lambda: None if future.done() else settle(outcome))

        try:
            start_thread("wardlock-connect", run)
        except RuntimeError:  # The process can start no more threads.
            run()
        return future
