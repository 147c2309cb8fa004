"""Sessions: their deadlines and keep-alives (rules 1 to 3).

# Invariants
1. A session's deadline is never later than the earliest time at which the cluster can end it.
2. A lost session stays lost.
3. A name is reserved in a session from before its acquire is sent until its release or cancel is answered.
"""

import asyncio
import contextlib
import copy
import logging
import math
import random
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from ._call import FAILOVER_TIMEOUT, GIVE_UP, Call, new_key
from ._clock import DRIFT, POLL, now
from ._errors import Closed, Error, Json, LockLost, malformed
from ._grants import verify
from ._guard import Guard, Names
from ._report import ClientEvent

if TYPE_CHECKING:
    from ._pool import Claim, Pool

MAX_LOAD = 3000
"""The limit for a session's names plus its calls since the oldest unanswered one.

The cluster allows 10,000 names, and remembers 4,096 calls. Each name needs one more call, for its release.
"""
LOST_POLL = 0.05
"""The interval at which a lost session looks whether it may be deleted."""


class LiveSession:
    """A session that is kept alive. Other threads may call `loss` and read `deadline`."""

    def __init__(self, pool: Pool, number: int) -> None:
        self.link, self.ttl, self.id = pool.link, pool.ttl, ""
        self.explicit, self.number = pool.explicit, number
        self.deadline = math.inf
        self.names: set[str] = set()
        self.guards: set[Guard] = set()
        self.working: set[Guard] = set()
        """The guards under which a function is running. The application's threads change this."""
        self.reporting: set[Guard] = set()
        """The locks of jobs, from their claims until their ends are reported."""
        self.retired = False
        """Whether the session may hold something that no guard owns. It is then closed as soon as it is idle."""
        self.claims: dict[Names, Claim] = {}
        """The acquires that are unanswered, or still being cancelled."""
        self.stopping: asyncio.Task[None] | None = None
        """The part of its close that the caller waits for."""
        self.over = asyncio.Event()
        """Set when it is lost, or its deletion is answered."""
        self._close_reason: str | None = None
        self._deleting: asyncio.Task[None] | None = None
        self._calls: set[Call] = set()
        self._in_jeopardy = False
        self.pool = pool
        self._loss: str | None = None
        self._seq = 0
        self._unanswered: OrderedDict[int, None] = OrderedDict()
        self.last_used = self._last_keep_alive = now()
        self._next_keep_alive = math.inf
        self._timer: asyncio.TimerHandle | None = None
        self._verifying: asyncio.Task[None] | None = None
        self.link.runner.spawn(self._open())

    def loss(self) -> str | None:
        """Return the reason why the session is lost or closed, or `None` while its guards are certain to be held."""
        return self._death() or self._close_reason or self.link.runner.close_reason

    def _death(self) -> str | None:
        """Return the reason why the session is no longer kept alive, which can be long after its close."""
        if self._loss is None and now() >= self.deadline:
            self._loss = "its session has expired"
        return self._loss

    def work(self) -> set[Guard]:
        """Return the guards of the functions that a close waits for, until they are reported and released."""
        return self.working.copy() | self.reporting | {guard for guard in self.guards if guard._has_function}

    def is_in_use(self) -> bool:
        return bool(self.guards or self.working or self.reporting)

    def jeopardy(self) -> float:
        """Return the time from which less than half of the TTL is left."""
        return self.deadline - DRIFT * self.ttl / 2

    def has_room(self) -> bool:
        """Return whether the pool may give it another acquire."""
        behind = self._seq - next(iter(self._unanswered), self._seq)
        return behind + len(self.claims) + len(self.names) < MAX_LOAD and not self.retired and not self.loss()

    def numbered(self, path: str, body: Json, limit: float | None, wait: float = 0) -> Call:
        """Make a call with the next `seq`. Pass it to `forget` when it will never be retried or cancelled."""
        self._seq += 1
        self._unanswered[self._seq] = None
        call = Call("POST", path, {**body, "seq": self._seq, "low": next(iter(self._unanswered))})
        call.limit, call.patience = limit, wait + call.patience
        return call

    def forget(self, call: Call) -> None:
        if call.body:
            self._unanswered.pop(call.body["seq"], None)

    async def send(self, call: Call) -> Json:
        """Send a call that fails with `LockLost` when the session is lost."""
        call.outlives_close = call.limit == math.inf  # Those are the keep-alives, releases and cancels.
        if not (self._death() if call.outlives_close else self.loss()):
            call.paced = False
            self._calls.add(call)
            try:
                return await self.link.send(call)
            except Error as error:
                if error.code not in ("session-ended", "unknown-session"):
                    raise
                self.lose("its session has ended", exists=False)
            finally:
                self._calls.remove(call)
        self.link.runner.check()
        if reason := self._death():
            self.lose(reason)
        raise LockLost(f"{call}: {self.loss()}")

    async def change(self, path: str, body: Json, limit: float | None = None) -> Json:
        """Send a numbered call that cannot be cancelled."""
        call = self.numbered(path, body, limit)
        try:
            return await self.send(call)
        finally:
            self.forget(call)

    async def cancel(self, call: Call) -> Json:
        """Withdraw a numbered call, however long that takes."""
        try:
            return await self.send(Call(call.method, call.path, {**(call.body or {}), "cancel": True}, limit=math.inf))
        finally:
            self.forget(call)

    def free(self, names: Names) -> None:
        self.pool.free(self, names)

    def retire(self, error: Error) -> None:
        """Handle a release or a cancel that has failed for good."""
        if not self.loss():
            self.link.runner.log(logging.WARNING, "%s; the session %s is closed once it is idle", error, self.id)
            self.retired = True

    def lose(self, reason: str, error: Error | None = None, *, exists: bool = True) -> None:
        """Stop keeping the session alive. If it still `exists` in the cluster, it is deleted in the background."""
        reason = self._loss = self._loss or reason
        if exists and self.id and not (self._deleting or self.over.is_set()):
            self.link.runner.spawn(self._delete_when_unused(self.guards.copy()))
        while self.guards:
            self.guards.pop()._lose_session(reason)
        error = self.pool.ended or error or LockLost(f"the call was given up: {reason}")
        for call in self._calls:
            call.fail(copy.copy(error))
        self.pool.remove(self, error)
        if not self._deleting:
            self.over.set()

    def close(self, reason: str) -> None:
        """End the calls and mark the guards lost. The session lives on while a guard is in use (rule 9)."""
        if self._close_reason:
            return
        self._close_reason, runner = reason, self.link.runner
        if not self.id:
            self.lose(reason)
        for claim in self.claims.values():
            claim.wake(Closed(reason))
        for call in self._calls:
            if not call.outlives_close:
                call.fail(Closed(reason))
        for guard in list(self.guards):
            guard._close(reason)
        self.stopping = runner.spawn(self._stop())
        runner.closed_sessions.add(self)
        runner.spawn(self.finished()).add_done_callback(lambda _: runner.closed_sessions.discard(self))

    async def stopped(self) -> None:
        """Wait until a close may return."""
        if self.stopping:
            await asyncio.wait([self.stopping])

    async def finished(self) -> None:
        """Wait until a closed session no longer needs the connection."""
        await self.stopped()
        await self.over.wait()

    def end(self) -> asyncio.Task[None]:
        """End the session in the cluster, which frees all that it holds."""
        if not self._deleting:
            self._deleting = self.link.runner.spawn(self._delete())
            self.lose(self._close_reason or "its session was idle")
        return self._deleting

    async def _stop(self) -> None:
        await _poll(lambda: not self.work(), self.link.settings.stop_timeout)
        if not self.is_in_use():
            await self.end()
            return
        # The process may exit next, and its waits and instances should not stay for the TTL.
        await _poll(lambda: len(self.names) <= sum(len(guard._names) for guard in self.guards), GIVE_UP)

    async def _delete(self) -> None:
        if self.id:
            await asyncio.wait([self.link.runner.spawn(self._send_delete())], timeout=min(GIVE_UP, self.link.timeout))
        self.over.set()

    async def _delete_when_unused(self, guards: set[Guard]) -> None:
        """After an outage the cluster gives each session a new TTL, for which the client would queue behind itself."""
        # A deletion counts as a release, and would cut a lock delay short.
        await asyncio.sleep(max((guard._lock_delay for guard in guards), default=0))
        while self.working or (guards := {guard for guard in guards if guard._needs_lost_session()}):  # noqa: ASYNC110
            await asyncio.sleep(LOST_POLL)
        await self._send_delete()

    async def _send_delete(self) -> None:
        call = Call("DELETE", f"/sessions/{self.id}", limit=math.inf, paced=False, outlives_close=True)
        with contextlib.suppress(Error):  # The session expires anyway.
            await self.link.send(call)

    async def _open(self) -> None:
        call = Call("POST", "/sessions", self.pool.request, key=new_key(), harmless=True, urgent=True)
        call.patience = FAILOVER_TIMEOUT
        try:
            self.id = (await self.send(call))["sessionId"]
        except Exception as error:
            self.lose("its session could not be opened", malformed(call, error))
        else:
            self._extend(call.first_sent)
            self.pool.opened(self)

    def _extend(self, sent: float) -> None:
        if not self._death():
            self.deadline = sent + DRIFT * self.ttl
            self._next_keep_alive = sent + random.uniform(0.28, 0.33) * self.ttl
        self._tick(now())

    def _tick(self, due: float) -> None:
        time, spawn = now(), self.link.runner.spawn
        if self._timer:
            self._timer.cancel()
        if time - max(due, self.pool.warned_at) > self.ttl / 6:
            self.pool.warned_at = time
            self.link.runner.log(
                logging.WARNING,
                "keep-alives were delayed by %.1f s of a TTL of %g s: the process was paused, or a call held the GIL",
                time - due,
                self.ttl,
            )
        if reason := self._death():
            self.lose(reason)
        elif not self._is_needed(time):
            self.end()
        else:
            if time >= self._next_keep_alive:
                self._next_keep_alive = math.inf
                spawn(self._keep_alive())
            self._check_guards(time)
            due = min(time + POLL, self._next_keep_alive, self.deadline if self._in_jeopardy else self.jeopardy())
            self._timer = asyncio.get_running_loop().call_later(due - time, self._tick, due)

    def _is_needed(self, time: float) -> bool:
        if self._close_reason:
            return self.is_in_use()
        return bool(self.names or self.explicit) or not (self.retired or time > self.last_used + self.ttl)

    def _check_guards(self, time: float) -> None:
        for guard in list(self.guards):
            guard._tick(time)
        before, self._in_jeopardy = self._in_jeopardy, time >= self.jeopardy()
        if self._in_jeopardy and not before:
            for guard in self.guards:
                if not guard.lost:
                    guard._notify()
                    self.link.runner.emit(ClientEvent("jeopardy", guard._label), guard._owner.context)

    async def _keep_alive(self) -> None:
        held = [guard for guard in self.guards if guard._acquired <= self._last_keep_alive]
        self._last_keep_alive = now()
        if held and (self._verifying is None or self._verifying.done()):
            self._verifying = self.link.runner.spawn(verify(self, held))
            await asyncio.sleep(0)  # So the checks share the keep-alive's message. Each message gives the GIL away.
            await asyncio.sleep(0)
        call = Call("POST", f"/sessions/{self.id}/keepalive", limit=math.inf, patience=self.ttl / 6, urgent=True)
        try:
            await self.send(call)
        except Error as error:
            if not self._death():  # One bad answer does not end the session: its deadline does.
                self.link.runner.log(logging.WARNING, "a keep-alive has failed: %s", error)
                self.link.runner.emit(ClientEvent("retry", code=error.code))
                self._next_keep_alive = now() + min(self.ttl / 20, 1)
                self._tick(now())
        else:
            self._extend(call.last_sent)


async def await_stops(sessions: Sequence[LiveSession]) -> None:
    """Wait until the close of these sessions may return."""
    for session in sessions:
        await session.stopped()
    if in_use := [session for session in sessions if not session.over.is_set()]:
        message = "locks are still in use after the close, and stay held until they are released (see stop_timeout)"
        in_use[0].link.runner.log(logging.WARNING, message)


async def _poll(is_done: Callable[[], bool], limit: float) -> None:
    """Wait for a state that the application's threads change without notice."""
    end = now() + limit
    while not is_done() and now() < end:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
