"""The limit for the operations that the application has in progress, and the queue in front of it.

An operation that its caller gives up halfway costs as much CPU time as one that succeeds. So the excess waits here,
before the I/O thread has spent anything on it. An operation keeps its place until its caller has the result, and so a
busy event loop of the application counts as much as a busy I/O thread or a slow cluster.

The gate narrows until an operation takes only a small part of its caller's *patience*, which is its wait or the
`asyncio.timeout` around it. A new operation is refused if the queue would take too much of that. Other deadlines show
only as cancellations. The gate then takes the time after which those come as the patience, and serves the newest
operations first, because they have the most time left.

# Invariants
1. No method takes a lock, and only the I/O thread removes from the queue, so an interrupt loses nobody else's place.
"""

import asyncio
import math
import sys
from collections import deque
from collections.abc import Callable
from contextvars import Context
from dataclasses import dataclass
from time import process_time
from typing import TYPE_CHECKING, Any

from ._clock import now
from ._timeout import time_left
from ._window import WAIT_STAY, Window, overloaded

if TYPE_CHECKING:
    from ._runner import Job, Runner

MIN_PLACES = 16
"""Fewer operations than this do not slow each other down."""
MIN_PATIENCE = 0.02
"""A caller that gives up earlier says nothing about the length of the queue."""
MEMORY = 1.0
"""The time for which a gate counts as overloaded after a caller has given up or was refused, and stays narrow."""
SWEEP_INTERVAL = WAIT_STAY / 4
MAX_EXTRA_LATENCY = WAIT_STAY / 2
"""The latency that other operations may add, even for the most patient caller."""
BUSY = 0.9
"""From this share of a core, more operations at once only slow the process down. A cluster gains from them."""
STANDSTILL = 1.0
"""If no operation ends for this long, the process is not what holds them up, and the gate lets all pass."""

type DropHook = Callable[[str, float], object]
"""Gets the label and the duration of an operation that has failed without passing, in the context of its caller."""


@dataclass(eq=False, slots=True)
class Ticket:
    """One operation's way through a gate."""

    gate: Gate
    label: str
    arrived: float
    limit: float
    """The time after which it fails."""
    patience: float
    """The time after which its caller probably has no use for it."""
    delay: float = 0
    """The time that it has spent in the queue."""
    has_waited: bool = False
    """Whether the cluster has kept it in the queue of a lock."""
    job: Job[Any] | None = None
    """It is set while the ticket is in the queue."""


class Gate:
    """Lets a limited number of operations into the I/O thread. Any thread may call its public methods."""

    def __init__(self, runner: Runner, window: Window, places: int, on_drop: DropHook = lambda *_: None) -> None:
        self.runner, self._window, self._on_drop = runner, window, on_drop
        self._places = self._max_places = places
        self._inside: dict[Ticket, float] = {}
        """The time at which each has passed."""
        self._queue: deque[Ticket] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._overloaded_until = self._newest_first_until = self._resized_at = self._last_left = -math.inf
        self._patience = math.inf
        """That of the latest caller that has given up or was refused."""
        self._latency = 0.0
        self._ended = 0.0
        """The number of operations that have ended, with weights that fall with their age."""
        self._cpu_time = 0.0
        """That of the process when the places last changed."""
        self._least_latency = 0.0
        """The part of the latency that remains with few operations, such as that of a distant cluster."""

    def issue(self, label: str, limit: float, patience: float) -> Ticket:
        """Return a ticket, or raise `Unavailable` if the queue would take too much of the caller's time."""
        time = now()
        if self._queue and (delay := self._expected_delay(time)) > MIN_PATIENCE / 4:
            timeout = time_left(sys._getframe(2))
            patience = min(patience, timeout)
            # If nothing has ended since the queue began, this is a burst, which may take longer than a wait.
            is_burst = time >= self._overloaded_until and self._last_left < time - delay
            allowed = patience / 8 if time < self._overloaded_until else patience / 4
            if delay > (min(limit, timeout) / 4 if is_burst else allowed) and not self.runner.closed:
                self._overloaded_until, self._patience = time + MEMORY, max(patience, MIN_PATIENCE)
                self._on_drop(label, 0)
                raise overloaded(label)
        return Ticket(self, label, time, limit, patience)

    def enter(self, ticket: Ticket, job: Job[Any]) -> None:
        """Start the job in the I/O thread, as soon as there is a place for it."""
        if not self._queue and len(self._inside) < self._places:
            self._inside[ticket] = ticket.arrived
            self.runner.post(job.start)
            return
        ticket.job = job
        self._queue.append(ticket)
        if not self._timer or len(self._inside) < self._places:
            self.runner.post(self._serve)

    def leave(self, ticket: Ticket, *, is_typical: bool) -> None:
        """Free an operation's place. Only the duration of one that `is_typical` says how busy the process is."""
        if (passed := self._inside.pop(ticket, None)) is None:
            return
        time = now()
        self._ended = self._ended * math.exp((self._last_left - time) / MEMORY) + is_typical
        self._last_left = time
        if is_typical and self._resized_at <= passed < time:
            self._resize(ticket, time - passed, time)
        if self._queue and len(self._inside) < self._places:
            self.runner.post(self._serve)

    def give_up(self, ticket: Ticket, *, has_started: bool) -> None:
        """Record that the caller has stopped waiting."""
        time, ticket.job = now(), None
        is_late = time >= ticket.arrived + MIN_PATIENCE
        if is_late and (self._queue or self._window.is_full()):
            self._overloaded_until = self._newest_first_until = time + MEMORY
            self._patience = time - ticket.arrived
        self.leave(ticket, is_typical=is_late and time < self._overloaded_until)
        if is_late and not has_started:
            self._on_drop(ticket.label, time - ticket.arrived)

    def flush(self) -> None:
        """Let all queued operations pass. Only the I/O thread calls this."""
        time = now()
        while self._queue:
            self._dispatch(self._queue.popleft(), time)

    def _expected_delay(self, time: float) -> float:
        try:
            oldest = self._queue[0]
        except IndexError:
            return 0
        delay = time - max(oldest.arrived, self._window.connected_at)
        if time < self._overloaded_until and delay > 0:
            return max(delay, (1 + len(self._queue) / self._places) * self._latency)
        return delay

    def _resize(self, ticket: Ticket, latency: float, time: float) -> None:
        """Adapt the places to the first operation to end among those that have passed since they last changed."""
        cpu_time = process_time()
        is_busy = cpu_time - self._cpu_time > BUSY * (time - self._resized_at)
        self._resized_at, self._latency, self._cpu_time = time, latency, cpu_time
        if len(self._inside) < MIN_PLACES or latency < self._least_latency:
            self._least_latency = latency
            if self._places == self._max_places:
                return
        patience = min(ticket.patience, self._patience if time < self._overloaded_until else math.inf)
        target = self._least_latency + min(patience / (10 if is_busy else 4), MAX_EXTRA_LATENCY)
        factor = min(max(target / latency, 0.5), 1.25)
        # A stall makes one operation late. The places keep room for the recent rate, or the cluster would be half idle.
        floor = 0 if is_busy else self._ended / MEMORY * min(patience, 3 * MAX_EXTRA_LATENCY) / 2
        self._places = min(round(max(self._places * factor, floor, MIN_PLACES)), self._max_places)

    def _serve(self) -> None:
        time, queue = now(), self._queue
        if time >= self._resized_at + MEMORY:
            self._places = self._max_places
        if queue and not self._timer:
            self._timer = self.runner.loop.call_later(SWEEP_INTERVAL, self._sweep)
            self._dismiss_waits(time)
        while queue and not queue[0].job:
            queue.popleft()
        while queue and len(self._inside) < self._places:
            # A caller that has outlasted the others has a longer deadline or none, and must not starve.
            is_newest_first = time < min(self._newest_first_until, queue[0].arrived + 2 * self._patience)
            self._dispatch(queue.pop() if is_newest_first else queue.popleft(), time)

    def _is_too_late(self, ticket: Ticket, time: float) -> bool:
        """Return whether half of its time is gone. Only under overload does its patience count."""
        return time - ticket.arrived > (ticket.patience if time < self._overloaded_until else ticket.limit) / 2

    def _dispatch(self, ticket: Ticket, time: float) -> None:
        """Let a queued operation pass, or refuse it. Time without a connection is no reason for that."""
        if not (job := ticket.job):
            return
        ticket.job, ticket.delay = None, max(time - ticket.arrived, 0)
        if ticket.arrived >= self._window.connected_at and self._is_too_late(ticket, time) and not self.runner.closed:
            (job.caller.context or Context()).run(self._on_drop, ticket.label, ticket.delay)
            job.refuse(overloaded(ticket.label))
        else:
            self._inside[ticket] = time
            self.runner.post(job.start)

    def _dismiss_waits(self, time: float) -> None:
        for ticket, passed in self._inside.copy().items():
            if time > passed + WAIT_STAY:
                self._inside.pop(ticket, None)
                if self._resized_at <= passed and time < self._overloaded_until:
                    self._resize(ticket, time - passed, time)

    def _sweep(self) -> None:
        self._timer, time = None, now()
        for ticket in self._queue.copy():
            if ticket.job and self._is_too_late(ticket, time):
                self._dispatch(ticket, time)
        if self._queue and time > max(self._queue[0].arrived, self._last_left) + STANDSTILL:
            self.flush()
        self._serve()
