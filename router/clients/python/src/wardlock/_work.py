"""Knows which guarded functions and blocks are running, and whether a call comes from one of them."""

import asyncio
import contextlib
import sys
import threading
import weakref
from collections.abc import Iterator
from contextvars import Context, ContextVar
from dataclasses import dataclass
from types import AsyncGeneratorType
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from ._gate import Ticket
    from ._guard import Guard

RELEASE_PATIENCE = 0.05
"""The time for which a caller that has given up still waits for a release."""


@dataclass(eq=False, slots=True)
class Owner:
    """The task, or else the thread or greenlet, that is inside the block of a guard."""

    thread: int
    task: weakref.ref[asyncio.Task[Any]] | None = None
    generator: weakref.ref[AsyncGeneratorType[Any, Any]] | None = None
    """The asynchronous generator that has the block."""


class Caller(NamedTuple):
    """The application's code that waits for an operation."""

    thread: int = 0
    task: int | None = None
    """The id of its task, or `None` if it blocks the thread."""
    guards: tuple[Guard, ...] = ()
    """The guards of the functions that it is inside of."""
    context: Context | None = None
    """A copy of its context variables, if the client has a hook."""
    thread_owner: Owner | None = None
    has_given_up: bool = False
    """Whether it cleans up after a timeout, a cancellation or an interrupt."""
    ticket: Ticket | None = None

    def is_inside(self, block: Owner | None) -> bool:
        """Return whether a block cannot end while this caller waits."""
        if block is None or block.thread != self.thread:
            return False
        if block.task is None:
            return block is self.thread_owner
        if block.generator and not block.generator():  # Its consumer has dropped it, so asyncio is closing it.
            return False
        task = block.task()
        return task is not None and not task.done() and self.task in (None, id(task))

    def holds_up(self, guard: Guard) -> bool:
        """Return whether the code under `guard` cannot go on while this caller waits."""
        owner = guard._owner
        return guard in self.guards or (owner.thread == self.thread and self.task in (None, owner.task))


NOBODY = Caller()
caller = ContextVar("wardlock.caller", default=NOBODY)
"""Set in the I/O thread, for the task of each operation."""
inside: ContextVar[tuple[Guard, ...]] = ContextVar("wardlock.inside", default=())
"""Set in the application's threads and tasks."""
thread_owner: ContextVar[Owner | None] = ContextVar("wardlock.thread_owner", default=None)
"""It tells apart what shares a thread: greenlets, and the requests that a framework gives to one worker in turn."""


def current_owner() -> Owner:
    """Return the owner for a block that the application is entering."""
    thread = threading.get_ident()
    if asyncio._get_running_loop() and (task := asyncio.current_task()):
        return Owner(thread, weakref.ref(task))
    if (owner := thread_owner.get()) is None or owner.thread != thread:
        thread_owner.set(owner := Owner(thread))
    return owner


def has_given_up(task: asyncio.Task[Any] | None) -> bool:
    """Return whether the application's code is being cancelled, or is handling a timeout or an interrupt."""
    if task is not None and task.cancelling():
        return True
    # KeyboardInterrupt, CancelledError and the timeouts of gevent and eventlet are no `Exception`.
    error = sys.exception()
    return error is not None and (isinstance(error, TimeoutError) or not isinstance(error, Exception | GeneratorExit))


@contextlib.contextmanager
def working(guard: Guard) -> Iterator[None]:
    """Keep the guard's session from being deleted during the block, which does not begin if the guard is lost."""
    outer = inside.get()
    try:
        guard._has_function = True
        guard._session.working.add(guard)
        inside.set((*(each for each in outer if not each._released), guard))
        guard.check()
        yield
    finally:
        inside.set(outer)
        if not guard._deferred:
            guard._session.working.discard(guard)
