"""The limit for calls that are sent and unanswered, and the queue in front of it.

Under overload, calls that wait in order of arrival all use up their time, and none succeeds. So a call that has little
chance is refused before it is sent. The client cannot see a limit such as that of `asyncio.timeout`, but it sees the
cancellations that it causes. It then *hurries*: it serves first the calls that have the most time left, and narrows
the window until answers take only a part of the time after which the callers give up.
"""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Callable

from ._call import Call
from ._clock import now
from ._errors import Unavailable

WAIT_STAY = 0.2
"""The time after which an acquire that waits is probably in its lock's queue, and gives up its place."""
MIN_PATIENCE = 0.02
"""A call that is cancelled earlier says nothing about the length of the queue."""
HURRY = 1.0
"""The time for which a window hurries after a cancellation, and the longest patience that it assumes."""
MAX_BACKLOG = 64
"""The number of operations from which the way to the I/O thread counts as a part of the queue."""
OLDEST_TURN = 16
"""Even then the oldest call gets one in this many places, so that none starves."""


class Window:
    """Lets calls pass while their weights add up to less than its capacity.

    Other threads may call `shed` and `gave_up`.
    """

    def __init__(self, capacity: int, admit: Callable[[Call], None]) -> None:
        self._room, self._admit = capacity, admit
        self._cut, self._max_cut = 0, capacity * 3 // 4
        """The part of the capacity that is not used while it hurries."""
        self._patience = HURRY
        self._admitted: set[Call] = set()
        self._queue: OrderedDict[Call, float] = OrderedDict()
        """The time at which each call has arrived."""
        self._hurry_until = -math.inf
        self._turn = 0
        self._timer: asyncio.TimerHandle | None = None
        self.connected_at = math.inf
        """Time without a connection is no sign of overload, and does not count."""

    def __contains__(self, call: Call) -> bool:
        """Return whether the call is queued."""
        return call in self._queue

    def is_too_slow_for(self, limit: float) -> bool:
        """Return whether a new call with this time limit should be refused."""
        if not self._queue or (time := now()) < self._hurry_until:
            return False
        return time - max(next(iter(self._queue.values())), self.connected_at) > limit / 4

    def shed(self, backlog: Callable[[], int]) -> float:
        """Return the patience of the callers if they give up before a new call would be served, and otherwise 0.

        `backlog` counts the operations that the I/O thread has not begun yet.
        """
        if (time := now()) >= self._hurry_until or self.connected_at == math.inf:
            return 0
        if not self._queue and backlog() < MAX_BACKLOG:
            return 0
        self._hurry_until = time + HURRY  # Calls that are kept away are not cancelled, but the overload goes on.
        return self._patience

    def gave_up(self, patience: float, backlog: int) -> None:
        """Record a caller's cancellation. In a busy process, its call may never have reached the queue."""
        if backlog >= MAX_BACKLOG and patience <= HURRY:
            self._hurry(patience)

    def enter(self, call: Call) -> None:
        if self._room > self._cut:
            self._let_pass(call)
        elif not call.persistent and self.is_too_slow_for(call.deadline - call.created):
            call.fail(overloaded(call))
        else:
            self._queue[call] = call.created
            self._set_timer()

    def leave(self, call: Call) -> None:
        if call in self._admitted:
            self._admitted.remove(call)
            self._room += call.weight
            if self._hurry_until > call.created or self._cut:
                self._adapt(call)
            if self._queue:
                self._serve()
        elif self._queue.pop(call, None) and call.answer.cancelled():
            self._hurry(now() - min(call.asked_at, call.created))

    def _hurry(self, patience: float) -> None:
        if patience >= MIN_PATIENCE:
            if now() >= self._hurry_until:
                self._cut = self._max_cut
            self._hurry_until, self._patience = now() + HURRY, min(patience, HURRY)

    def _adapt(self, call: Call) -> None:
        """Narrow the window after a slow answer, and widen it after any other."""
        time, answer = now(), call.answer
        if time >= self._hurry_until:
            self._cut = 0
        elif answer.done() and not answer.cancelled():
            waited = math.inf if answer.exception() else answer.result().get("waitedMs", 0) / 1000
            is_slow = time - call.first_sent - waited > self._patience / 5
            self._cut = min(max(self._cut + (call.weight if is_slow else -call.weight // 4), 0), self._max_cut)

    def _let_pass(self, call: Call) -> None:
        self._admitted.add(call)
        self._room -= call.weight
        self._admit(call)

    def _serve(self) -> None:
        time = now()
        while self._queue and self._room > self._cut:
            self._turn += 1
            call, arrived = self._queue.popitem(last=time < self._hurry_until and self._turn % OLDEST_TURN > 0)
            if call.is_too_late(time - max(arrived, self.connected_at)):
                call.fail(overloaded(call))
            elif not call.answer.done():
                self._let_pass(call)

    def _set_timer(self) -> None:
        if self._queue and not self._timer:
            self._timer = asyncio.get_running_loop().call_later(WAIT_STAY / 4, self._dismiss_waits)

    def _dismiss_waits(self) -> None:
        self._timer, sent_before = None, now() - WAIT_STAY
        for call in [each for each in self._admitted if each.wait and each.first_sent < sent_before]:
            self.leave(call)
        self._set_timer()


def overloaded(what: object) -> Unavailable:
    return Unavailable(f"{what}: the client is overloaded, and cannot send the call in time")
