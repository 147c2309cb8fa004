"""Sessions: their deadlines and keep-alives (rules 1 to 3), and the pool that hands them out (rule 7).

# Invariants
1. A session's deadline is never later than the earliest time at which the cluster can end it.
2. A lost session stays lost.
3. A name is reserved in a session from before its acquire is sent until its release or cancel is answered.
"""

import asyncio
import contextlib
import copy
import math
import random
import uuid

from ._clock import DRIFT, POLL, now
from ._errors import Closed, Error, Json, LockLost, NotAcquired
from ._grants import verify
from ._guard import Guard, Names
from ._link import GIVE_UP, Call, Link
from ._runner import log, resolve

POOL_SIZE = 16


class LiveSession:
    """A session that is kept alive. Other threads may call `loss` and read `deadline`."""

    def __init__(self, pool: "Pool") -> None:
        self.link, self.ttl, self.id = pool.link, pool.ttl, ""
        self.explicit = pool.explicit
        self.deadline = math.inf
        self.names: set[str] = set()
        self.guards: set[Guard] = set()
        self.retired = False
        """Whether the session may hold something that no guard owns. It is then closed as soon as it is idle."""
        self.opened = asyncio.get_running_loop().create_future()
        self.open_error: Error | None = None
        self._pool = pool
        self._loss: str | None = None
        self._seq = 0
        self._unanswered: dict[int, None] = {}
        self._last_used = self._last_keep_alive = now()
        self._next_keep_alive = math.inf
        self._timer: asyncio.TimerHandle | None = None
        self._verifying: asyncio.Task[None] | None = None
        self.link.runner.spawn(self._open())

    def loss(self) -> str | None:
        """Return the reason why the session is lost, or `None` while it is certain to live."""
        if self._loss is None and now() >= self.deadline:
            self._loss = "its session has expired"
        return self._loss or self.link.runner.closed

    def numbered(self, path: str, body: Json, wait: float | None = None) -> Call:
        """Make a call with the next `seq`. Pass it to `forget` when it will never be retried or cancelled."""
        self._seq += 1
        self._unanswered[self._seq] = None
        call = Call("POST", path, {**body, "seq": self._seq, "low": next(iter(self._unanswered))})
        if wait is not None:
            call.limit, call.patience = wait + self.link.timeout, wait + call.patience
        return call

    def forget(self, call: Call) -> None:
        if call.body:
            self._unanswered.pop(call.body["seq"], None)

    async def send(self, call: Call) -> Json:
        """Send a call that fails with `LockLost` when the session is lost."""
        self.link.runner.check()
        if not self.loss():
            call.owner = self
            try:
                return await self.link.send(call)
            except Error as error:
                if error.code not in ("session-ended", "unknown-session"):
                    raise
                self.lose("its session has ended")
        raise LockLost(f"{call}: {self.loss()}")

    async def change(self, path: str, body: Json, limit: float | None = None) -> Json:
        """Send a numbered call that cannot be cancelled."""
        call = self.numbered(path, body)
        call.limit = limit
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
        self.names -= names
        self._last_used = now()
        self._pool.serve_waiters()

    def retire(self, error: Error) -> None:
        """Handle a release or a cancel that has failed for good."""
        if not self.loss():
            log.warning("%s; the session %s is closed once it is idle", error, self.id)
            self.retired = True

    def lose(self, reason: str) -> None:
        """Stop keeping the session alive. It is left to expire, so that the lock delays of its locks apply."""
        reason = self._loss = self._loss or reason
        for guard in self.guards:
            guard._lose(reason)
        self.link.fail(self._pool.ended or LockLost(f"the call was given up: {reason}"), self)
        resolve(self.opened)
        self._pool.remove(self)

    async def close(self, reason: str) -> None:
        self.lose(reason)
        if self.id:
            with contextlib.suppress(Error):  # The session expires anyway.
                await self.link.send(Call("DELETE", f"/sessions/{self.id}", limit=GIVE_UP), closing=True)

    async def _open(self) -> None:
        call = Call("POST", "/sessions", self._pool.request, key=uuid.uuid4().hex, harmless=True)
        try:
            self.id = (await self.send(call))["sessionId"]
        except Error as error:
            self.open_error = error
            self.lose("its session could not be opened")
        else:
            self._extend(call.first_sent)
            resolve(self.opened)

    def _extend(self, sent: float) -> None:
        if not self.loss():
            self.deadline = sent + DRIFT * self.ttl
            self._next_keep_alive = sent + random.uniform(0.28, 0.33) * self.ttl
        self._tick(now())

    def _tick(self, due: float) -> None:
        time, spawn = now(), self.link.runner.spawn
        if self._timer:
            self._timer.cancel()
        if time - due > self.ttl / 6:
            log.warning(
                "keep-alives were delayed by %.1f s of a TTL of %g s: the process was paused, or a call held the GIL",
                time - due,
                self.ttl,
            )
        if reason := self.loss():
            self.lose(reason)
        elif not self.names and not self.explicit and (self.retired or time > self._last_used + self.ttl):
            self.lose("its session was idle")
            spawn(self.close("its session was idle"))
        else:
            if time >= self._next_keep_alive:
                self._next_keep_alive = math.inf
                spawn(self._keep_alive())
            due = min(time + POLL, self._next_keep_alive, self.deadline)
            self._timer = asyncio.get_running_loop().call_later(due - time, self._tick, due)

    async def _keep_alive(self) -> None:
        held = [guard for guard in self.guards if guard._acquired <= self._last_keep_alive]
        self._last_keep_alive = now()
        if held and (self._verifying is None or self._verifying.done()):
            self._verifying = self.link.runner.spawn(verify(self, held))
        call = Call("POST", f"/sessions/{self.id}/keepalive", limit=math.inf, patience=self.ttl / 6)
        try:
            await self.send(call)
        except Error as error:
            self.lose(f"its keep-alive has failed: {error}")
        else:
            self._extend(call.last_sent)


class Pool:
    """The sessions of a client. An explicit session is a pool of one that is neither replaced nor closed when idle."""

    def __init__(self, link: Link, request: Json, *, explicit: bool = False) -> None:
        self.link, self.request, self.explicit = link, request, explicit
        self.ttl: float = request["ttl"]
        self.sessions: list[LiveSession] = []
        self.ended: Error | None = None
        self._waiters: dict[asyncio.Future[LiveSession | None], Names] = {}

    async def reserve(self, names: Names, wait: float) -> LiveSession:
        """Reserve the names in an open session, waiting for one in which they are free."""
        self._check()
        session = self._take(names) or await self._wait(names, wait)
        try:
            if not session.opened.done():
                await asyncio.shield(session.opened)
            if session.open_error:
                raise copy.copy(session.open_error)
        except BaseException:
            session.free(names)
            raise
        return session

    def serve_waiters(self) -> None:
        blocked = set()
        for waiter, names in self._waiters.items():
            if waiter.done() or names in blocked:
                continue
            if self.ended:
                waiter.set_result(None)
            elif session := self._take(names):
                waiter.set_result(session)
            else:
                blocked.add(names)

    def remove(self, session: LiveSession) -> None:
        if session in self.sessions:
            self.sessions.remove(session)
            if self.explicit and session.id and not self.ended:
                self.ended = LockLost("the session is lost: open a new one")
            self.serve_waiters()

    def close(self, reason: str) -> list[asyncio.Task[None]]:
        """Mark all guards lost at once, and return the tasks that then end the sessions (rule 9)."""
        self.ended = Closed(reason)
        sessions = list(self.sessions)
        for session in sessions:
            session.lose(reason)
        return [self.link.runner.spawn(session.close(reason)) for session in sessions]

    def _check(self) -> None:
        self.link.runner.check()
        for session in self.sessions.copy():
            if reason := session.loss():
                session.lose(reason)
        if self.ended:
            raise copy.copy(self.ended)

    def _take(self, names: Names) -> LiveSession | None:
        for session in self.sessions:
            if names.isdisjoint(session.names) and (self.explicit or not session.retired):
                break
        else:
            if len(self.sessions) >= (1 if self.explicit else POOL_SIZE):
                return None
            self.sessions.append(session := LiveSession(self))
        session.names |= names
        return session

    async def _wait(self, names: Names, wait: float) -> LiveSession:
        waiter: asyncio.Future[LiveSession | None] = asyncio.get_running_loop().create_future()
        self._waiters[waiter] = names
        try:
            await asyncio.wait([waiter], timeout=None if wait == math.inf else wait)
        except BaseException:
            if waiter.done() and (session := waiter.result()):
                session.free(names)
            raise
        finally:
            del self._waiters[waiter]
        if waiter.done() and (session := waiter.result()):
            return session
        self._check()
        code = "wait-timeout" if wait else "held"
        raise NotAcquired(f"other tasks of this process hold or wait for {', '.join(sorted(names))} ({code})", code)
