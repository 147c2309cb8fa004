"""Requests for locks, leaderships and registrations, and their cancellation (rule 6)."""

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Generic, Literal, TypeVar

from ._clock import now, seconds
from ._errors import Error, Json, LockLost, NotAcquired, Unavailable
from ._grants import MAX_WAIT, Leadership, Lock, LockSet, Registration, lease_end, needs_cancel
from ._guard import Guard, Names
from ._link import Call, segment
from ._runner import Runner, operation
from ._session import LiveSession, Pool
from ._types import Health, Mode

G = TypeVar("G", bound=Guard)

Attempt = Callable[[LiveSession, Names, float], Awaitable[G]]
"""Asks for names that are reserved in a session, waiting at most the given time. If it fails, it frees them."""


class Request(Generic[G]):
    """A request for a guard. Nothing is sent until you enter it with `with` or `async with`, or call `acquire`.

    A request can be used again, and by several threads or tasks at once. Each use gets a guard of its own.
    """

    def __init__(self, locker: "Locker", names: Iterable[str], wait: float | None, attempt: Attempt[G]) -> None:
        self._locker, self._names, self._attempt = locker, frozenset(names), attempt
        self._wait = seconds("wait", wait)
        self._entered: list[tuple[object, G]] = []

    @property
    def _runner(self) -> Runner:
        return self._locker._runner

    @operation
    async def acquire(self) -> G:
        """Wait for the guard, and return it. You must release it; until then it lives as long as the client.

        `KeyboardInterrupt`, or cancelling the task, ends the wait at once and leaves nothing held.

        Raises:
            NotAcquired: The `wait` is over.
            LockLost: The explicit session is lost, or the lease had expired when the grant arrived.
        """
        return await self._acquire(self._wait)

    @operation
    async def try_acquire(self) -> G | None:
        """Return the guard if it can be had without waiting, and otherwise `None`."""
        try:
            return await self._acquire(0)
        except NotAcquired:
            return None

    def __enter__(self) -> G:
        self._entered.append((threading.get_ident(), guard := self.acquire()))
        return guard

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._leave(threading.get_ident()).__exit__(kind, error, traceback)

    async def __aenter__(self) -> G:
        self._entered.append((asyncio.current_task(), guard := await self.acquire.aio()))
        return await guard.__aenter__()

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self._leave(asyncio.current_task()).__aexit__(kind, error, traceback)

    def _leave(self, caller: object) -> G:
        # Frameworks may leave a block in another thread or task than the one that entered it.
        entered = self._entered.copy()
        entry = next((entry for entry in reversed(entered) if entry[0] == caller), entered[0])
        self._entered.remove(entry)
        return entry[1]

    async def _acquire(self, wait: float) -> G:
        pool, end = self._locker._pool, now() + wait

        def left() -> float:
            return max(end - now(), 0.001) if wait else 0

        while True:
            session = await pool.reserve(self._names, left())
            try:
                guard = await self._attempt(session, self._names, round(min(left(), MAX_WAIT), 3))
                if guard.lost:
                    guard._discard()
                    raise guard._lost_error()
                return guard
            except NotAcquired as error:
                if error.code != "wait-timeout" or wait <= MAX_WAIT or now() >= end:
                    raise
            except LockLost as error:
                # The caller has held nothing yet, so the wait can go on in a new session.
                pool.link.runner.check()
                if pool.explicit or not session.loss():
                    raise
                if now() >= end + pool.link.timeout:
                    raise Unavailable(f"no session has lasted long enough: {session.loss()}") from error


async def _ask(session: LiveSession, names: Names, path: str, body: Json, wait: float) -> tuple[Call, Json]:
    """Send an acquire or a campaign. If it fails, it leaves neither a grant nor a place in the queue behind."""
    given = {name: value for name, value in body.items() if value is not None}
    call = session.numbered(path, {**given, "sessionId": session.id, "wait": wait}, wait)
    try:
        answer = await session.send(call)
        if answer.get("isLeader") is False:
            code = "wait-timeout" if wait else "held"
            raise NotAcquired(f"{call}: the leader is {answer['leaderId']!r} ({code})", code, {**answer, "status": 409})
    except BaseException as error:
        if needs_cancel(call, error):
            session.link.runner.spawn(_withdraw(session, names, call))
        else:
            session.forget(call)
            session.free(names)
        raise
    session.forget(call)
    return call, answer


async def _withdraw(session: LiveSession, names: Names, call: Call) -> None:
    try:
        await session.cancel(call)
    except Error as error:
        session.retire(error)
    session.free(names)


def _mode(mode: str, permits: int | None) -> Json:
    if permits is None:
        return {} if mode == "exclusive" else {"mode": mode}
    if mode != "exclusive":
        raise ValueError("permits makes the lock a semaphore, which takes no mode")
    return {"mode": "semaphore", "permits": permits}


def _terms(lease: float | None, priority: int, lock_delay: float, metadata: Mapping[str, str] | None) -> Json:
    return {
        "timeout": None if seconds("lease", lease) == math.inf else lease,
        "priority": priority or None,
        "lockDelay": seconds("lock_delay", lock_delay) or None,
        "metadata": dict(metadata) if metadata else None,
    }


class Locker:
    """The methods that `Client` and `Session` share. All durations are in seconds."""

    _pool: Pool

    @property
    def _runner(self) -> Runner:
        return self._pool.link.runner

    def lock(
        self,
        name: str,
        *,
        wait: float | None = None,
        mode: Mode = "exclusive",
        permits: int | None = None,
        lease: float | None = None,
        priority: int = 0,
        lock_delay: float = 0,
        metadata: Mapping[str, str] | None = None,
        hierarchy: bool = False,
    ) -> Request[Lock]:
        """Request a lock, for `with`, `async with` or `Request.acquire`.

        Locks are not reentrant: two threads or tasks exclude each other, and a nested block waits for the outer one.

        Args:
            name: Any string of up to 1 KiB.
            wait: The maximum time in the queue, after which `NotAcquired` is raised. By default there is no limit.
            mode: `shared` makes it a read lock.
            permits: Makes it a semaphore with this many holders. All its clients must pass the same number.
            lease: The lock expires after this time unless you call `Lock.renew`. By default it lasts until you
                release it or its session ends.
            priority: Higher priorities are served first, and equal ones in order of arrival.
            lock_delay: The time for which the lock stays unavailable if you lose it instead of releasing it.
            metadata: Strings that others see with the holder.
            hierarchy: Holds a name such as `{warehouse}/aisle-3` as part of a hierarchy. This needs a `Session`.
        """
        if hierarchy and not self._pool.explicit:
            raise ValueError("a hierarchy needs an explicit session: see Client.session")
        path = f"/locks/{segment(name)}/acquire"
        body = {**_mode(mode, permits), **_terms(lease, priority, lock_delay, metadata), "hierarchy": hierarchy or None}

        async def attempt(session: LiveSession, names: Names, wait: float) -> Lock:
            call, grant = await _ask(session, names, path, body, wait)
            lock = Lock(session, names, name, grant, body["timeout"])
            if lease is not None:
                lock._set_lease_end(lease_end(call, grant, lease))
            return lock

        return Request(self, [f"the lock {name!r}"], wait, attempt)

    def lock_all(
        self,
        names: Iterable[str] | Mapping[str, Literal["exclusive", "shared"] | int],
        *,
        wait: float | None = None,
        lease: float | None = None,
        priority: int = 0,
        lock_delay: float = 0,
        metadata: Mapping[str, str] | None = None,
    ) -> Request[LockSet]:
        """Request up to 64 locks, and get all of them or none. Two such requests cannot deadlock each other.

        `names` lists exclusive locks, or maps each name to its mode or to the permits of a semaphore. The other
        arguments are those of `lock`.
        """
        if isinstance(names, str):
            raise TypeError("names must be a list of names, not one string")
        modes = names if isinstance(names, Mapping) else dict.fromkeys(names, "exclusive")
        locks = [
            {"lockName": name, **(_mode("exclusive", mode) if isinstance(mode, int) else _mode(mode, None))}
            for name, mode in modes.items()
        ]
        body = {"locks": locks, **_terms(lease, priority, lock_delay, metadata)}

        async def attempt(session: LiveSession, names: Names, wait: float) -> LockSet:
            call, grant = await _ask(session, names, "/locks:acquire", body, wait)
            locks = LockSet(session, names, grant["locks"])
            if lease is not None:
                locks._set_lease_end(lease_end(call, grant, lease))
            return locks

        return Request(self, [f"the lock {name!r}" for name in modes], wait, attempt)

    def campaign(
        self,
        name: str,
        candidate: str | None = None,
        *,
        wait: float | None = None,
        priority: int = 0,
        metadata: Mapping[str, str] | None = None,
    ) -> Request[Leadership]:
        """Request the leadership of an election. It is granted, held and lost like a lock.

        `candidate` is the id that others see as the leader, by default the client id. A candidate with a higher
        `priority` is next in line, but does not preempt the leader.
        """
        path = f"/leader/election/{segment(name)}"
        candidate = self._pool.request["clientId"] if candidate is None else candidate
        body = {"candidateId": candidate, **_terms(None, priority, 0, metadata)}

        async def attempt(session: LiveSession, names: Names, wait: float) -> Leadership:
            _, grant = await _ask(session, names, path, body, wait)
            return Leadership(session, names, name, grant)

        return Request(self, [f"the leadership of {name!r}"], wait, attempt)

    def register(
        self,
        service: str,
        instance: str,
        address: str,
        port: int,
        *,
        tags: Iterable[str] = (),
        weight: int = 1,
        health: Health = "passing",
        metadata: Mapping[str, str] | None = None,
    ) -> Request[Registration]:
        """Request the registration of a service instance, which replaces any other with the same id.

        It ends with its session, and is not renewed for you: register again when `Guard.wait_lost` returns.
        """
        path = f"/services/{segment(service)}/instances/{segment(instance)}"
        tags = [tags] if isinstance(tags, str) else list(tags)
        body = {"address": address, "port": port, "tags": tags, "weight": weight, "health": health}
        body["metadata"] = dict(metadata or {})

        async def attempt(session: LiveSession, names: Names, wait: float) -> Registration:
            registration = Registration(session, names, path, body)
            try:
                await registration._put({})
            except BaseException:
                registration._discard()
                raise
            return registration

        return Request(self, [f"the instance {instance!r} of {service!r}"], None, attempt)
