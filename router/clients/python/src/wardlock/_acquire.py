"""Requests for locks, leaderships and registrations, and their cancellation (rule 6)."""

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, Literal, cast, overload

from ._call import FAILOVER_TIMEOUT, STALL, Call, segment
from ._clock import Duration, now, seconds
from ._decorators import Decorator
from ._errors import Error, Json, LockLost, NotAcquired, OutcomeUnknown, Unavailable, malformed
from ._functions import Run
from ._gate import Ticket
from ._grants import MAX_WAIT, Leadership, Lock, LockSet, lease_end, needs_cancel
from ._guard import Guard, Names, Root, describe
from ._holds import EXCLUSIVE, Use, Uses
from ._job import job_path
from ._operation import acquiring
from ._pool import Claim, Pool
from ._reads import instance_path
from ._registration import Registration
from ._report import ClientEvent, log
from ._runner import Runner
from ._scope import Scope, entering, lifetime, mark_releases, scoped
from ._session import LiveSession
from ._types import Health, Mode
from ._window import overloaded
from ._work import Caller, caller, current_owner

type Attempt[G: Guard] = Callable[[LiveSession, Claim], Awaitable[G]]
"""Asks for names that are reserved in a session. If it fails, it frees them."""


class Request[G: Guard]:
    """A request for a guard. Nothing is sent until you enter it with `with` or `async with`, or call `acquire`.

    A request can be used again, and by several threads or tasks at once. Each use gets a guard of its own.
    As a decorator, it holds the guard during each call of a function or a coroutine function.
    """

    def __init__(
        self,
        locker: Locker,
        names: Iterable[str],
        wait: Duration | None,
        attempt: Attempt[G],
        label: str = "",
        terms: object = None,
        uses: Uses | None = None,
        priority: int = 0,
    ) -> None:
        self._label, self._terms, self._priority = label, terms, priority or 0
        self._locker, self._names, self._attempt = locker, frozenset(names or ["an empty set"]), attempt
        self._uses = dict.fromkeys(self._names, EXCLUSIVE) if uses is None else uses
        self._wait = math.inf if wait is None else seconds("wait", wait)
        self._entered: list[tuple[object, G]] = []

    @property
    def _runner(self) -> Runner:
        return self._locker._runner

    def _ticket(self, operation: str) -> Ticket:
        return self._locker._pool.link.acquire_ticket(self._label, 0 if operation == "try_acquire" else self._wait)

    @acquiring
    async def acquire(self) -> G:
        """Wait for the guard, and return it. You must release it; until then it lives as long as the client.

        `KeyboardInterrupt`, or cancelling the task, ends the wait at once and leaves nothing held.

        Raises:
            NotAcquired: The `wait` is over, or the caller is inside a block that holds the lock (`already-held`).
            Unavailable: The cluster has not answered in time, or the client is overloaded.
            LockLost: The explicit session is lost, or the lease had expired when the grant arrived.
        """
        return await self._acquire(self._wait)

    @acquiring
    async def try_acquire(self) -> G | None:
        """Return the guard if it can be had without waiting, and otherwise `None`."""
        try:
            return await self._acquire(0)
        except NotAcquired:
            return None

    @property
    def run(self) -> Run[G]:
        """`run(function, *args)` calls `function(guard, *args)` as in a `with` block, and returns its result.

        For a coroutine function, write `await request.run.aio(function, *args)`.
        """
        return Run(self)

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        """Decorate a function, which keeps its signature. One that needs the guard is passed to `run` instead."""
        code = getattr(function, "__code__", None)
        parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount] if code else ()
        if any(f"{{{parameter}}}" in self._label for parameter in parameters):
            log.warning("the name %r is taken literally: pass a function of the call's arguments instead", self._label)
        return Decorator(lambda *_, **__: self)(function)

    def __enter__(self) -> G:
        pool = self._locker._pool
        ticket = pool.link.acquire_ticket(self._label, self._wait)
        alive = lifetime(scope := entering(self))
        guard = pool.link.runner.call(lambda: self._acquire(self._wait, alive, pool), ticket=ticket)
        guard._block_owner = current_owner()
        return self._enter(scope, threading.get_ident(), guard)

    @scoped
    def __exit__(
        self, kind: object, error: BaseException | None, traceback: object, *, _scope: Scope | None = None
    ) -> None:
        Guard.__exit__(self._leave(_scope, threading.get_ident()), kind, error, traceback)

    async def __aenter__(self) -> G:
        pool = self._locker._pool
        ticket = pool.link.acquire_ticket(self._label, self._wait)
        alive = lifetime(scope := entering(self))
        guard = await pool.link.runner.call_async(lambda: self._acquire(self._wait, alive, pool), ticket=ticket)
        return await self._enter(scope, asyncio.current_task(), guard).__aenter__()

    @scoped
    async def __aexit__(
        self, kind: object, error: BaseException | None, traceback: object, *, _scope: Scope | None = None
    ) -> None:
        await Guard.__aexit__(self._leave(_scope, asyncio.current_task()), kind, error, traceback)

    def _enter(self, scope: Scope | None, caller: object, guard: G) -> G:
        if scope:
            scope.guard = guard
        else:
            self._entered.append((caller, guard))
        return guard

    def _leave(self, scope: Scope | None, caller: object) -> G:
        if scope and scope.guard:
            return cast(G, scope.guard)
        # Frameworks may leave a block in another thread or task than the one that entered it.
        entered = self._entered.copy()
        entry = ([entry for entry in entered if entry[0] == caller] or entered[:1])[-1]
        self._entered.remove(entry)
        return entry[1]

    async def _acquire(self, wait: float, in_scope: Callable[[], object] | None = None, pool: Pool | None = None) -> G:
        pool, by, guard = pool or self._locker._pool, caller.get(), None
        runner, start = pool.link.runner, now() - (by.ticket.delay if by.ticket else 0)
        runner.check()
        try:
            if wait:
                runner.holds.check(self._uses, pool.explicit and pool)
            guard = await self._obtain(pool, wait, start)
            guard._owner, guard._uses = Caller(by.thread, by.task, (), by.context), self._uses
            guard._locker, guard._label, guard._in_scope = self._locker, self._label, in_scope
            runner.holds.add(guard)
            if not in_scope:
                mark_releases(guard)
            return guard
        finally:
            if runner.hook:
                waited = ClientEvent("waited", self._label, duration=now() - start, acquired=guard is not None)
                runner.emit(waited, by.context)

    async def _obtain(self, pool: Pool, wait: float, start: float) -> G:
        limit = pool.link.time_limit(wait)
        while True:
            claim = Claim(self._names, self._terms, not wait, start + wait, start + limit, self._priority)
            try:
                if pool.link.acquires.is_too_slow_for(limit):
                    raise overloaded(f"cannot ask for {describe(self._names)}")
                session = await pool.reserve(claim)
                guard = await self._attempt(session, claim)
                if guard.lost:
                    guard._discard()
                    raise guard._lost_error()
                pool.settle(session, self._names)
                return guard
            except NotAcquired as error:
                if claim.is_try and claim.session:
                    pool.share_refusal(claim, error)
                if wait and claim.is_try:
                    message = f"other tasks of this process hold or wait for {describe(self._names)}"
                    problem = error.problem and {**error.problem, "code": "wait-timeout"}
                    raise NotAcquired(f"{message} (wait-timeout)", "wait-timeout", problem) from error
                if error.code != "wait-timeout" or wait <= MAX_WAIT or now() >= claim.end:  # The cluster limits a wait.
                    raise
            except OutcomeUnknown as error:
                if not claim.call:
                    raise
                # The cluster forgets a wait behind thousands of other calls of its session.
                if error.code != "request-too-old" or now() >= claim.end:
                    _count_failure(pool, claim)
                    # The request is being cancelled, so its outcome is known.
                    raise Unavailable(f"{claim.call}: {claim.call.error or pool.link.trouble()}") from error
            except Unavailable:
                _count_failure(pool, claim)
                raise
            except asyncio.CancelledError:
                if now() >= start + STALL and not pool.waits_for_holder(claim) and not _is_answered(claim.call):
                    _count_failure(pool, claim)
                raise
            except LockLost as error:
                # The caller has held nothing yet, so the wait can go on in a new session.
                pool.link.runner.check()
                if pool.explicit or not (reason := claim.session and claim.session.loss()):
                    raise
                if now() >= claim.deadline:
                    _count_failure(pool, claim)
                    raise Unavailable(f"no session has lasted long enough: {reason}") from error
            except Error as error:
                # The cluster cancels a wait that is not sent again soon after its gateway or leader has failed.
                if error.code != "cancelled" or now() >= claim.deadline:
                    raise


def _count_failure(pool: Pool, claim: Claim) -> None:
    if not (claim.call and claim.call.counted):
        pool.link.count_failure()


def _is_answered(call: Call | None) -> bool:
    return call is not None and not call.answer.cancelled()


async def _ask[G: Guard](
    session: LiveSession, claim: Claim, path: str, body: Json, make_guard: Callable[[Json], G]
) -> G:
    """Send an acquire or a campaign. If it fails, it leaves neither a grant nor a place in the queue behind."""
    wait, limit = round(min(claim.wait(), MAX_WAIT), 3), min(claim.deadline - now(), 2 * MAX_WAIT)
    call = claim.call = session.numbered(path, {**body, "sessionId": session.id, "wait": wait}, limit, wait)
    call.wait = wait
    if not wait:
        call.patience = FAILOVER_TIMEOUT
    try:
        answer = await session.send(call)
        if answer.get("isLeader") is False:
            code = "wait-timeout" if wait else "held"
            raise NotAcquired(f"{call}: the leader is {answer['leaderId']!r} ({code})", code, {**answer, "status": 409})
        if answer.get("waitedMs") and (ticket := caller.get().ticket):
            ticket.has_waited = True
        guard = make_guard(answer)
        guard._lock_delay = body.get("lockDelay", 0)
        if "timeout" in body:
            guard._set_lease_end(lease_end(call, answer, body["timeout"]))
    except BaseException as error:
        if needs_cancel(call, error):
            session.pool.mark_leaving(claim.names)
            session.link.runner.spawn(_withdraw(session, claim.names, call))
        else:
            session.forget(call)
            session.free(claim.names)
        if isinstance(error, LookupError):
            raise malformed(call, error) from error
        raise
    session.forget(call)
    session.guards.add(guard)
    return guard


def _ask_for_lock(path: str, name: str, body: Json, session: LiveSession, claim: Claim) -> Awaitable[Lock]:
    return _ask(session, claim, path, body, lambda grant: Lock(session, claim.names, name, grant, body.get("timeout")))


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


def _terms(lease: Duration | None, priority: int, lock_delay: Duration, metadata: Mapping[str, str] | None) -> Json:
    """Return the fields that differ from their defaults."""
    terms: Json = {}
    if lease is not None and (lease := seconds("lease", lease)) < math.inf:
        terms["timeout"] = lease
    if priority:
        if not isinstance(priority, int):
            raise TypeError(f"priority must be an integer, not {priority!r}")
        terms["priority"] = priority
    if lock_delay != 0 and (lock_delay := seconds("lock_delay", lock_delay)):
        terms["lockDelay"] = lock_delay
    if metadata:
        terms["metadata"] = dict(metadata)
    return terms


class Locker:
    """The methods that `Client` and `Session` share. A duration is a number of seconds, or a `timedelta`."""

    @property
    def _pool(self) -> Pool:
        raise NotImplementedError

    @property
    def _runner(self) -> Runner:
        return self._pool.link.runner

    @overload
    def lock(
        self,
        name: str,
        *,
        wait: Duration | None = None,
        mode: Mode = "exclusive",
        permits: int | None = None,
        lease: Duration | None = None,
        priority: int = 0,
        lock_delay: Duration = 0,
        metadata: Mapping[str, str] | None = None,
        hierarchy: bool = False,
    ) -> Request[Lock]: ...
    @overload
    def lock(
        self,
        name: Callable[..., str],
        *,
        wait: Duration | None = None,
        mode: Mode = "exclusive",
        permits: int | None = None,
        lease: Duration | None = None,
        priority: int = 0,
        lock_delay: Duration = 0,
        metadata: Mapping[str, str] | None = None,
        hierarchy: bool = False,
    ) -> Decorator: ...
    def lock(
        self,
        name: str | Callable[..., str],
        *,
        wait: Duration | None = None,
        mode: Mode = "exclusive",
        permits: int | None = None,
        lease: Duration | None = None,
        priority: int = 0,
        lock_delay: Duration = 0,
        metadata: Mapping[str, str] | None = None,
        hierarchy: bool = False,
    ) -> Request[Lock] | Decorator:
        """Request a lock, for `with`, `async with`, `Request.acquire`, `Request.run`, or as a decorator.

        Locks are not reentrant: two threads or tasks exclude each other. A request that would wait for a block around
        it raises `NotAcquired` at once, with the code `already-held`.

        Args:
            name: Any string of up to 1 KiB. For a decorator it can be a function, which gets the arguments of each
                call: `@client.lock(lambda id: f"orders/{id}")`.
            wait: The maximum time in the queue, after which `NotAcquired` is raised. By default there is no limit.
                Even without a gateway, the call ends at most 1 second later, or with 0 after 5 seconds.
            mode: `shared` makes it a read lock.
            permits: Makes it a semaphore with this many holders. If requests differ in this number, none of them
                is ever one of more holders than it has named.
            lease: The lock expires after this time unless you call `Lock.renew`. By default it lasts until you
                release it or its session ends.
            priority: Higher priorities are served first, and equal ones in order of arrival.
            lock_delay: The time for which the lock stays unavailable if you lose it instead of releasing it.
            metadata: Strings that others see with the holder.
            hierarchy: Holds a name such as `{warehouse}/aisle-3` as part of a hierarchy. Two such locks exclude each
                other as if two processes held them. To lock a name below one that you hold in an intent mode, take
                both in one `Session`.
        """
        body = _terms(lease, priority, lock_delay, metadata)
        if mode != "exclusive" or permits is not None:
            body |= _mode(mode, permits)
        if hierarchy:
            body["hierarchy"] = hierarchy
        if isinstance(name, str) or not callable(name):
            return self._request_lock(name, wait, body)
        return self._lock_by_arguments(name, wait, body)

    def _lock_by_arguments(self, name: Callable[..., str], wait: Duration | None, body: Json) -> Decorator:
        return Decorator(lambda *args, **kwargs: self._request_lock(name(*args, **kwargs), wait, body))

    def _request_lock(self, name: str, wait: Duration | None, body: Json) -> Request[Lock]:
        attempt = partial(_ask_for_lock, f"/locks/{segment(name)}/acquire", name, body)
        mode, permits, priority = body.get("mode", "exclusive"), body.get("permits"), body.get("priority", 0)
        names, hierarchy = [f"the lock {name!r}"], "hierarchy" in body
        if hierarchy or "intent" in mode:
            root = Root(f"the hierarchy {name[: name.find('}') + 1]!r}")
            names += [] if self._pool.explicit else [root]
            uses: Uses = {root: Use(mode, name)}
        else:
            uses = {names[0]: EXCLUSIVE if mode == "exclusive" else Use(permits or mode)}
        return Request(self, names, wait, attempt, name, (mode, permits, priority, hierarchy), uses, priority)

    def _claim_job(self, name: str, at_least: float, at_most: float | None) -> Request[Lock]:
        """Request a scheduled job together with its lock."""
        body = {"atLeast": at_least}
        if at_most is not None and at_most < math.inf:
            body["timeout"] = at_most
        attempt = partial(_ask_for_lock, f"{job_path(name)}/acquire", name, body)
        return Request(self, [f"the lock {name!r}"], 0, attempt, name, body)

    def lock_all(
        self,
        names: Iterable[str] | Mapping[str, Literal["exclusive", "shared"] | int],
        *,
        wait: Duration | None = None,
        lease: Duration | None = None,
        priority: int = 0,
        lock_delay: Duration = 0,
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

        def attempt(session: LiveSession, claim: Claim) -> Awaitable[LockSet]:
            return _ask(
                session, claim, "/locks:acquire", body, lambda grant: LockSet(session, claim.names, grant["locks"])
            )

        label = ",".join(map(str, modes))
        uses = {f"the lock {name!r}": Use(mode) for name, mode in modes.items()}
        return Request(self, uses, wait, attempt, label, (locks, priority), uses, priority)

    def campaign(
        self,
        name: str,
        candidate: str | None = None,
        *,
        wait: Duration | None = None,
        priority: int = 0,
        metadata: Mapping[str, str] | None = None,
    ) -> Request[Leadership]:
        """Request the leadership of an election. It is granted, held and lost like a lock.

        `candidate` is the id that others see as the leader, by default the client id. A candidate with a higher
        `priority` is next in line, but does not preempt the leader.
        """
        path = f"/leader/election/{segment(name)}"
        terms = _terms(None, priority, 0, metadata)

        def attempt(session: LiveSession, claim: Claim) -> Awaitable[Leadership]:
            body = {"candidateId": self._pool.request["clientId"] if candidate is None else candidate, **terms}
            return _ask(session, claim, path, body, lambda grant: Leadership(session, claim.names, name, grant))

        return Request(self, [f"the leadership of {name!r}"], wait, attempt, name, priority=priority)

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

        The client keeps the instance listed with its latest health. It registers it again after an outage or a hang,
        and when another client that has taken the id is gone. `Registration` says how it ends.
        """
        path = instance_path(service, instance)
        tags = [tags] if isinstance(tags, str) else list(tags)
        body = {"address": address, "port": port, "tags": tags, "weight": weight, "health": health}
        body["metadata"] = dict(metadata or {})

        async def attempt(session: LiveSession, claim: Claim) -> Registration:
            registration = Registration(self._pool, session, claim.names, service, instance, path, body)
            await registration._open(claim.deadline if claim.is_try else math.inf)
            return registration

        names, label = [f"the instance {instance!r} of {service!r}"], f"{service}/{instance}"
        # Only in an explicit session does a later registration wait for an earlier one.
        return Request(self, names, None, attempt, label, uses=None if self._pool.explicit else {})
