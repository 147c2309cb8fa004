"""Events and logs. Hooks and log handlers may block or raise, so they never run in the I/O thread."""

import contextlib
import logging
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from ._threads import Callback, new_signal, user_thread_starter

log = logging.getLogger("wardlock")

MAX_QUEUED = 4096


@dataclass(frozen=True, slots=True)
class ClientEvent:
    """Something that has happened in a client, for its `on_event` hook. Ignore kinds that you do not know.

    The hook gets an event with a `name` in a copy of the context of its acquire, so it sees the caller's current span.

    Attributes:
        kind: What has happened. `waited` ends each acquire, also one that has failed. `released` means that you have
            given up a guard that was still held. `ran` or `skipped` ends each call of `once`.
        name: For `jeopardy`, `lost`, `waited` and `released`: the lock, the election, `SERVICE/INSTANCE`, or the locks
            of a set with commas between them. For `ran` and `skipped`: the job.
        address: For `connected`: the gateway.
        code: For `retry`: the error code of the call or the connection that is tried again.
        reason: For `lost` and `skipped`: why.
        duration: For `waited`: the seconds that the acquire took. For `released`: those for which the guard was held.
            For `ran`: those of the run.
        acquired: For `waited`: whether it has succeeded.
        outcome: For `ran`: `succeeded`, `failed`, `timed-out` or `lost`.
    """

    kind: Literal["connected", "retry", "jeopardy", "lost", "waited", "released", "ran", "skipped"]
    name: str = ""
    address: str = ""
    code: str = ""
    reason: str = ""
    duration: float = 0
    acquired: bool = False
    outcome: str = ""


Hook = Callable[[ClientEvent], object]


class Reporter:
    """Runs callbacks in order, in a thread that starts with the first one. It drops them while it is far behind."""

    def __init__(self, name: str) -> None:
        self.pending: deque[Callback] = deque()
        self._running = self._closed = False
        start = user_thread_starter()
        self._wakers: list[Callback] = [lambda: start(name, self._run)]

    def post(self, callback: Callback) -> None:
        if len(self.pending) < MAX_QUEUED:
            self.pending.append(callback)
            self._wake()

    def close(self) -> None:
        """End the thread after the pending callbacks."""
        self._closed = True
        if self._running:
            self._wake()

    def _wake(self) -> None:
        try:
            wake = self._wakers.pop()
        except IndexError:
            return
        try:
            wake()
        except RuntimeError:  # No thread can be started now.
            self._wakers.append(wake)

    def _run(self) -> None:
        self._running = True
        while not self._closed or self.pending:
            wait, wake = new_signal()
            self._wakers[:] = [wake]
            if not (self.pending or self._closed):
                wait(timeout=3600)
            while self.pending:
                with contextlib.suppress(BaseException):
                    self.pending[0]()
                self.pending.popleft()
