"""Tells when a `with` statement has ended, even if its `__exit__` never ran.

A signal handler can raise at the end of `__enter__` or at the start of `__exit__`, where no `try` reaches. But the
statement looks `__exit__` up before it enters, and drops it however it ends. So each statement gets an `__exit__` of
its own, and a guard is released when that is gone. An `ExitStack` gets a callback before the acquire instead, and
a guard without a block gets a `release` that leaves a mark before a signal handler can run.
"""

import inspect
import sys
import time
import weakref
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from opcode import opmap
from typing import Any, cast

from ._operation import Operation
from ._threads import local

_WITH = {opmap.get(name) for name in ("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")}
_STACKS = (ExitStack.enter_context.__code__, AsyncExitStack.enter_async_context.__code__)

RELEASE_GRACE = 1
"""The seconds after which a `release` that has not reached the I/O thread counts as interrupted."""


class Scope:
    """One run of a `with` statement."""

    manager: object
    alive: Callable[[], object]
    guard: Any = None


def entering(manager: object) -> Scope | None:
    """Return the statement that is entering `manager`, if a statement is."""
    reference, local.scope = getattr(local, "scope", None), None
    scope: Scope | None = reference and reference()
    return scope if scope and scope.manager is manager and scope.alive() else None


def lifetime(scope: Scope | None) -> Callable[[], object] | None:
    """Return a function that tells whether the statement or the stack that has called `__enter__` is still open."""
    if scope:
        return scope.alive
    frame = sys._getframe(1).f_back
    if frame is None or frame.f_code not in _STACKS:
        return None
    ended: list[None] = []
    frame.f_locals["self"].callback(ended.append, None)
    return lambda: not ended


class _MarkingRelease(partial[None], Operation[[], None]):
    """A `release` that begins in built-in functions, where no signal handler runs."""


def mark_releases(guard: Any) -> None:
    """Have a guard released even if an exception hits the first instruction of its `release`."""
    marks: list[float] = []
    marking = map(marks.append, iter(time.monotonic, None))
    plain = guard.release
    guard.release = _MarkingRelease(next, map(lambda _: plain(), marking))  # noqa: C417 - A generator is Python code.
    vars(guard.release).update(vars(plain))
    guard._in_scope = lambda: not marks or time.monotonic() < marks[0] + RELEASE_GRACE


def scoped[F: Callable[..., Any]](method: F) -> F:
    """Decorate an `__exit__` or `__aexit__`, which gets its statement as `_scope`."""
    return cast(F, _Exit(method))


def _alive(owner: Any) -> Callable[[], object]:
    """Return a function that tells whether `owner` still exists.

    The collector clears weak references before it closes a generator, whose `finally` may still need the lock.
    """
    if sys.implementation.name != "cpython":
        return weakref.ref(owner)
    box = [object()]
    unowned = sys.getrefcount(box[0])
    owner.token = box[0]
    return lambda: sys.getrefcount(box[0]) > unowned


class _Exit:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method, self._is_async = method, inspect.iscoroutinefunction(method)

    def __get__(self, manager: object, owner: type | None = None) -> object:
        frame = sys._getframe().f_back
        if manager is None or frame is None or frame.f_code.co_code[frame.f_lasti] not in _WITH:
            return self._method.__get__(manager, owner)
        scope = Scope()
        bound = partial(self._method, manager, _scope=scope)
        # `async with` drops the method before it runs the coroutine, which has the scope as an argument.
        scope.manager, scope.alive = manager, _alive(scope if self._is_async else bound)
        local.scope = weakref.ref(scope)
        return bound
