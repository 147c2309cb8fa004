"""The limit for calls that are sent and unanswered, and the queue in front of it.

Under overload, calls that wait in order of arrival all use up their time, and none succeeds. So a call that has little
chance is refused before it is sent. Most of the application's excess never gets here, because it waits at a `Gate`.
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


class Window:
    """Lets calls pass while their weights add up to less than its capacity."""

    def __init__(self, capacity: int, admit: Callable[[Call], None]) -> None:
        self._room, self._admit = capacity, admit
        self._admitted: set[Call] = set()
        self._queue: OrderedDict[Call, float] = OrderedDict()
        """The time at which each call has arrived."""
        self._timer: asyncio.TimerHandle | None = None
        self.connected_at = math.inf
        """Time without a connection is no sign of overload, and does not count."""

    def __contains__(self, call: Call) -> bool:
        """Return whether the call is queued."""
        return call in self._queue

    def is_full(self) -> bool:
        """Return whether calls are queued. Any thread may ask."""
        return bool(self._queue)

    def is_too_slow_for(self, limit: float) -> bool:
        """Return whether a new call with this time limit should be refused."""
        return bool(self._queue) and now() - max(next(iter(self._queue.values())), self.connected_at) > limit / 4

    def enter(self, call: Call) -> None:
        if self._room > 0:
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
            if self._queue:
                self._serve()
        else:
            self._queue.pop(call, None)

    def _let_pass(self, call: Call) -> None:
        self._admitted.add(call)
        self._room -= call.weight
        self._admit(call)

    def _serve(self) -> None:
        time = now()
        while self._queue and self._room > 0:
            call, arrived = self._queue.popitem(last=False)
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
