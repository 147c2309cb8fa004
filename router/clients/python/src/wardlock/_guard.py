"""The base of all guards: their state, their release, and their use as context managers.

# Invariants
1. A guard that has once been seen as lost stays lost.
2. A lost guard is released only when its holder says so, because the holder may still be at work.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Literal, Self

from ._block import Block
from ._clock import Duration, now, seconds
from ._errors import Error, Json, LockLost, OutcomeUnknown
from ._holds import Uses
from ._operation import operation
from ._report import ClientEvent
from ._runner import Resource, resolve
from ._scope import Scope, entering, lifetime, scoped
from ._work import NOBODY, RELEASE_PATIENCE, Caller, Owner, caller, current_owner

if TYPE_CHECKING:
    from ._session import LiveSession

Names = frozenset[str]
"""The names that a guard uses in its session, each with its kind."""


class Root(str):
    """The root of a hierarchy, among the names of a lock below it.

    The locks of one session do not wait for each other in a hierarchy, so a pooled session takes only one per root.
    """

    __slots__ = ()


def describe(names: Names) -> str:
    return ", ".join(sorted(name for name in names if not isinstance(name, Root)))


GONE = ("expired", "no-leader", "not-leader", "no-such-instance", "foreign-instance", "instance-ended")
"""The codes with which the cluster says that a grant does not exist."""
RELEASED = "it was released"


class Guard(Resource):
    """Something that you hold until you release it or it is lost. Any thread or task may use it.

    A guard is a context manager. Leaving the block releases it, and raises `LockLost` if it was lost. In `async with`,
    a loss also cancels the block at its current `await`. A thread cannot be interrupted, so call `check` as you go.
    """

    def __init__(self, session: LiveSession, names: Names) -> None:
        self._session, self._names, self._runner = session, names, session.link.runner
        self._acquired = now()
        self._lease_end = math.inf
        self._lease_timer: asyncio.TimerHandle | None = None
        self._loss: str | None = None
        self._released: bool = False
        self._release_called = self._loss_reported = False
        self._listeners: list[Callable[[], object]] = []
        self._block: Block | None = None
        self._block_owner: Owner | None = None
        self._answered: asyncio.Future[None] | None = None
        """Ends the wait of `release`. It costs less than waiting for the task."""
        self._label = ""
        self._locker: object = None
        """Keeps the client from being collected, which would end the session under a holder at work."""
        self._in_scope: Callable[[], object] | None = None
        self._owner = NOBODY
        self._uses: Uses = {}
        self._lock_delay = 0.0
        self._has_function = False
        """Whether the client releases it when a function has ended, so that `close` waits for that."""
        self._deferred = False
        """Whether it outlives its block, for a future that the block has returned."""

    def __repr__(self) -> str:
        return f"<{self._describe()}: {self._loss or self.state}>"

    @property
    def state(self) -> Literal["held", "jeopardy", "lost"]:
        """The state at this moment, without a call.

        `jeopardy` means that less than half of the session's TTL is left: finish, or get ready to stop. It can turn
        into `held` again, whereas `lost` is final. A released guard is `lost`, too.
        """
        if self.lost:
            return "lost"
        return "jeopardy" if now() >= self._jeopardy() else "held"

    @property
    def lost(self) -> bool:
        """Whether another client may hold it by now. This reads the clock, so it is right even after a pause."""
        if self._loss is None:
            if reason := self._session_loss() or self._runner.closed:
                self._loss = reason
            elif now() >= self._lease_end:
                self._loss = "its lease has expired"
        return self._loss is not None

    def check(self) -> None:
        """Raise `LockLost` if the guard is lost. This makes no call, so it is cheap enough for every step of a loop."""
        if self.lost:
            raise self._lost_error()

    @operation
    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Wait until the guard is lost or released, for at most `timeout` seconds. Return whether it is."""
        return await self._wait_until(lambda: math.inf, timeout)

    @operation
    async def wait_jeopardy(self, timeout: Duration | None = None) -> bool:
        """Wait until the state is `jeopardy` or `lost`, for at most `timeout` seconds. Return whether it is."""
        return await self._wait_until(self._jeopardy, timeout)

    @operation
    async def release(self) -> None:
        """Release the lock, resign, or deregister. Releasing twice does no harm.

        This waits for the cluster for at most 5 seconds, and only for 50 ms while the caller is being cancelled or is
        handling a timeout or an interrupt. After that the release finishes in the background.

        Raises:
            LockLost: The guard was lost before the release, so your work may have overlapped with the next holder's.
        """
        if self._release_called:
            return
        self._release_called, lost = True, self._was_lost()
        if task := self._discard():
            if not task.done():
                self._answered = self._runner.loop.create_future()
                if caller.get().has_given_up:
                    self._runner.loop.call_later(RELEASE_PATIENCE, resolve, self._answered)
                else:
                    self._session.link.limit_wait(self._answered)
                await self._answered
            if task.done() and not task.cancelled() and task.result() and not lost:
                self._loss, lost = "the cluster has ended it", True
                self._lose(self._loss)
        if lost:
            raise self._lost_error()

    def __enter__(self) -> Self:
        self._in_scope = lifetime(entering(self)) or self._in_scope
        self._block_owner = current_owner()
        return self

    @scoped
    def __exit__(
        self, kind: object, error: BaseException | None, traceback: object, *, _scope: Scope | None = None
    ) -> None:
        if self._deferred:
            return
        try:
            self.release()
        except LockLost:
            if error is None:
                raise

    async def __aenter__(self) -> Self:
        self._in_scope = lifetime(entering(self)) or self._in_scope
        self._block = Block(self)
        return self

    @scoped
    async def __aexit__(
        self, kind: object, error: BaseException | None, traceback: object, *, _scope: Scope | None = None
    ) -> None:
        block, self._block = self._block, None
        interrupted = block is not None and block.leave() and isinstance(error, asyncio.CancelledError)
        try:
            await self.release.aio()
        except LockLost:
            if error is None:
                raise
        if interrupted:
            raise self._lost_error() from error

    def _describe(self) -> str:
        return describe(self._names)

    def _lost_error(self) -> LockLost:
        return LockLost(f"{self._describe()} is lost: {self._loss}")

    def _was_lost(self) -> bool:
        """Return whether it has ended by anything but its release."""
        return self.lost and self._loss != RELEASED

    def _is_in_block(self) -> bool:
        return self._block_owner is not None and not self._released and not (self._in_scope and not self._in_scope())

    def _is_held_by(self, caller: Caller) -> bool:
        return caller.is_inside(self._block_owner) and self._is_in_block() and not self.lost

    def _needs_lost_session(self) -> bool:
        """Return whether the deletion of its lost session must wait, because the holder may still be at work."""
        return self._is_in_block()

    def _tick(self, time: float) -> None:
        """Do what is due. The session calls this at least twice a second."""
        if time >= self._lease_end:
            self._lose("its lease has expired")
        if self._in_scope and not self._in_scope():
            self._discard()

    def _session_loss(self) -> str | None:
        """Return the reason why it is lost with its session, if it is."""
        return self._session.loss()

    def _jeopardy(self) -> float:
        """Return the time from which it is in jeopardy."""
        return self._session.jeopardy()

    def _lose_session(self, reason: str) -> None:
        self._lose(reason)

    def _close(self, reason: str) -> None:
        """Tell the holder to stop, because the session is closed. The grant stays until it is released (rule 9)."""
        self._lose(reason)

    def _lose(self, reason: str) -> None:
        self._loss = self._loss or reason
        self._runner.holds.remove(self)
        if self._lease_timer:
            self._lease_timer.cancel()
        self._notify()
        if self._label and self._loss != RELEASED and not self._loss_reported:
            self._loss_reported = True
            self._runner.emit(ClientEvent("lost", self._label, reason=self._loss), self._owner.context)

    def _notify(self) -> None:
        for listener in self._listeners.copy():
            listener()

    def _set_lease_end(self, end: float) -> None:
        if self.lost:
            self._lose("its lease has expired")
            return
        if self._lease_timer:
            self._lease_timer.cancel()
        self._lease_end = end
        self._lease_timer = self._runner.loop.call_later(end - now(), self._lose, "its lease has expired")

    async def _wait_until(self, moment: Callable[[], float], timeout: Duration | None) -> bool:
        end = now() + seconds("timeout", timeout)
        while not self.lost and now() < moment():
            if now() >= end:
                return False
            woken = self._runner.loop.create_future()
            self._listeners.append(listener := partial(resolve, woken))
            try:
                await asyncio.wait([woken], timeout=None if end == math.inf else end - now())
            finally:
                self._listeners.remove(listener)
        return True

    def _discard(self) -> asyncio.Task[bool] | None:
        """Start the release, which goes on until it is answered or the session is lost (rule 6)."""
        self._released, self._locker = True, None
        vars(self).pop("release", None)  # That of `mark_releases` is a reference cycle.
        if not self._runner.accepts(cleanup=True):
            return None
        if self._runner.hook and self._label and not self.lost:
            released = ClientEvent("released", self._label, duration=now() - self._acquired)
            self._runner.emit(released, self._owner.context)
        self._lose(RELEASED)
        if self not in self._session.guards:
            return None
        self._session.guards.remove(self)
        if self._session.explicit:
            self._session.pool.mark_leaving(self._names)
        return self._runner.spawn(self._finish_release(), eager=True)

    async def _finish_release(self) -> bool:
        """Return whether the cluster had already ended the grant."""
        try:
            while True:
                # A release names its grant, so it can get a new number if the cluster has forgotten the old one.
                with contextlib.suppress(OutcomeUnknown):
                    await self._give_back()
                    return False
        except Error as error:
            if error.code in GONE:
                return not self._session.loss()
            self._session.retire(error)
            return False
        finally:
            if self._answered:
                resolve(self._answered)
            self._session.free(self._names)

    async def _give_back(self) -> None:
        raise NotImplementedError

    async def _break(self) -> None:
        """End the grant in the cluster, as an operator would."""
        await self._give_back()

    async def _change(self, path: str, body: Json) -> Json:
        try:
            return await self._session.change(path, body)
        except Error as error:
            if error.code in GONE:
                self._lose("the cluster has ended it")
            if not self._runner.closed:
                self.check()
            raise

    def _tokens(self) -> Mapping[str, int]:
        """Return the locks to be verified with each keep-alive."""
        return {}

    def _ended(self, *, entirely: bool = True) -> None:
        """Record that the cluster has ended the grant, so that nothing or only a part is left to release."""
        if not self.lost:
            self._runner.log(logging.WARNING, "%s is lost: the cluster has ended it", self._describe())
        self._lose("the cluster has ended it")
        if entirely and self in self._session.guards:
            self._session.guards.remove(self)
            self._session.free(self._names)
