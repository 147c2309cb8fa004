"""Cancels the code in an `async with` block when its guard is lost."""

import asyncio
import gc
import inspect
import sys
import weakref
from types import AsyncGeneratorType, FrameType
from typing import TYPE_CHECKING, Any

from ._runner import LoopMailbox
from ._work import current_owner

if TYPE_CHECKING:
    from ._guard import Guard

GENERATOR_POLL = 0.01
"""Python has no hook for the moment at which a generator continues, so a block with a lost guard looks this often."""

_ENTERING = ("__aenter__", "enter_async_context")
_STEPS = ("async_generator", "async_generator_asend", "async_generator_athrow")


class Block:
    """Cancels the task that runs the block, in the way of `asyncio.timeout`.

    While a generator stands at a `yield` inside the block, its task runs the consumer's code, which holds no lock. The
    cancellation then waits until the generator awaits something again.
    """

    def __init__(self, guard: Guard) -> None:
        task, mailbox = asyncio.current_task(), LoopMailbox.current()
        assert task is not None
        self._guard, self._task, self._mailbox = guard, task, mailbox
        self._inside, self._interrupted = True, False
        self._cancelling = task.cancelling()
        guard._block_owner = owner = current_owner()
        self._generator = owner.generator = _enclosing_generator(sys._getframe(1))
        guard._listeners.append(self._on_change)
        if guard.lost:
            mailbox.post(self._interrupt)

    def leave(self) -> bool:
        """Return whether the task was cancelled for the loss, and for no other reason."""
        if self._inside:
            self._inside = False
            self._guard._listeners.remove(self._on_change)  # A reference cycle would keep both until a collection.
        return self._interrupted and self._task.uncancel() <= self._cancelling

    def _on_change(self) -> None:
        if not self._guard._released:
            self._mailbox.post(self._interrupt)

    def _interrupt(self) -> None:
        if not self._inside or self._interrupted or not self._guard.lost or self._guard._released:
            return
        if self._generator:
            if (generator := self._generator()) is None:
                return
            if (task := _task_inside(generator)) is None:
                self._mailbox.loop.call_later(GENERATOR_POLL, self._interrupt)
                return
            self._task, self._cancelling = task, task.cancelling()
        self._interrupted = self._task.cancel()


def _enclosing_generator(frame: FrameType) -> weakref.ref[AsyncGeneratorType[Any, Any]] | None:
    """Return the generator that has the block. That of a context manager stands for the block that is entering it."""
    while (outer := frame.f_back) and (frame.f_code.co_name in _ENTERING or _is_context_manager(frame, outer)):
        frame = outer
    if frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR and inspect.isasyncgen(generator := frame.f_generator):
        return weakref.ref(generator)
    return None


def _is_context_manager(frame: FrameType, outer: FrameType) -> bool:
    return bool(frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR) and outer.f_code.co_name == "__aenter__"


def _task_inside(generator: AsyncGeneratorType[Any, Any]) -> asyncio.Task[Any] | None:
    """Return the task that is waiting inside a generator. Each step of a generator can have another task."""
    for task in asyncio.all_tasks() if generator.ag_running else ():
        awaited: object = task.get_coro()
        while awaited is not None and awaited is not generator:
            awaited = _awaited_by(awaited)
        if awaited is generator:
            return task
    return None


def _awaited_by(awaitable: object) -> object:
    for attribute in "cr_await", "ag_await", "gi_yieldfrom":
        if hasattr(awaitable, attribute):
            return getattr(awaitable, attribute)
    # The result of `anext` has no attribute for its generator.
    return next((each for each in gc.get_referents(awaitable) if type(each).__name__ in _STEPS), None)
