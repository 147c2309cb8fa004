"""The event loop of the I/O thread."""

import asyncio
import contextlib
import math
import select
import selectors
import socket
import time
from collections.abc import Callable, Collection
from typing import Any

from ._clock import now
from ._threads import Callback, Mailbox, local, original, start_thread

MAX_SKIPPED_POLLS = 8
WAIT_STEP = 0.1

try:
    _poll = original("select", "poll")
    _EVENTS = {select.POLLIN: selectors.EVENT_READ, select.POLLOUT: selectors.EVENT_WRITE}
except AttributeError:  # Windows has only `select`.
    _poll = None
    _EVENTS = {event: event for event in (selectors.EVENT_READ, selectors.EVENT_WRITE)}


class _Selector(selectors.SelectSelector):
    """Polls without gevent or eventlet, and rarely while callbacks are ready.

    Each poll gives the GIL away, and in a busy process it comes back only after the application's next long call.

    It also reports `bell` as readable after a `ring` from any thread. That costs far less than `call_soon_threadsafe`,
    and no system call unless this thread is asleep.
    """

    polls = 0
    _skipped = 0
    _is_asleep = _has_rung = _has_bytes = False

    def __init__(self) -> None:
        super().__init__()
        self._poll = _poll and _poll()
        self._keys: dict[int, selectors.SelectorKey] = {}
        self.bell, self._button = socket.socketpair()
        self.bell.setblocking(False)
        self._button.setblocking(False)
        self._bell_fd = self.bell.fileno()

    def ring(self, _: object) -> None:
        self._has_rung = True
        if self._is_asleep:
            try:  # noqa: SIM105 - `suppress` would cost three calls.
                self._button.send(b".")
            except OSError:  # The loop is closed, or has enough bytes to wake up.
                pass

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = super().register(fileobj, events, data)
        self._keys[key.fd] = key
        if self._poll:
            self._poll.register(key.fd, sum(flag for flag, event in _EVENTS.items() if events & event))
        return key

    def modify(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = super().modify(fileobj, events, data)
        self._keys[key.fd] = key
        return key

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        key = super().unregister(fileobj)
        del self._keys[key.fd]
        if self._poll:
            self._poll.unregister(key.fd)
        return key

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if self._has_bytes:  # The call that has rung is on its way by now, and does not wait for this.
            self._has_bytes = False
            self.bell.recv(4096)
        self._is_asleep = timeout != 0  # This comes first, so that each ring is either seen below or ends the poll.
        if self._has_rung:
            timeout = 0
        events = []
        if timeout == 0 and self._skipped < MAX_SKIPPED_POLLS:
            self._skipped += 1
        else:
            self._skipped = 0
            self.polls += 1
            for fd, flags in self._poll.poll(timeout and timeout * 1000) if self._poll else self._select_fds(timeout):
                if fd == self._bell_fd:
                    self._has_bytes = True
                else:
                    events.append((key := self._keys[fd], _EVENTS.get(flags, key.events)))
        self._is_asleep = False
        if self._has_rung:
            self._has_rung = False
            events.append((self._keys[self._bell_fd], selectors.EVENT_READ))
        return events

    def close(self) -> None:
        super().close()
        self.bell.close()
        self._button.close()

    def _select_fds(self, timeout: float | None) -> list[tuple[int, int]]:
        return [(key.fd, events) for key, events in super().select(timeout)]


class Loop(asyncio.SelectorEventLoop):
    """A loop that shares no executor or lock with the application. Other threads post to its `mailbox`."""

    # The loop asks for these a dozen times for each call, and a built-in function answers fastest.
    time = staticmethod(time.monotonic)
    get_debug = staticmethod(bool)

    def __init__(self) -> None:
        self._polling = _Selector()
        super().__init__(self._polling)
        self.set_debug(False)  # It would log in this thread.
        self.last_stall = -math.inf
        self.mailbox = Mailbox(self._polling.ring)
        self._after_batch: list[Callback] | None = None
        self.add_reader(self._polling.bell, self._run_batch)

    def call_after_batch(self, callback: Callback) -> None:
        """Call back after the callbacks that the mailbox is running, or else in the next turn."""
        if self._after_batch is None:
            self.call_soon(callback)
        else:
            self._after_batch.append(callback)

    def _run_batch(self) -> None:
        callbacks: list[Callback] = []
        self._after_batch = callbacks
        try:
            self.mailbox.drain()
        finally:
            self._after_batch = None
            for callback in callbacks:
                callback()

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
