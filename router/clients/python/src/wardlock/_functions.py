"""Runs the application's functions under a guard, in the caller's thread or task."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import logging
import random
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Concatenate, Generic, ParamSpec, TypeVar

from ._clock import Duration, seconds
from ._deferred import hold_for
from ._errors import Error, Json, LockLost, NotAcquired, OutcomeUnknown, Unavailable
from ._grants import MAX_WAIT, Leadership, Lock
from ._guard import Guard
from ._link import Call, segment
from ._work import working

if TYPE_CHECKING:
    from ._acquire import Locker, Request

G = TypeVar("G", bound=Guard)
P = ParamSpec("P")
T = TypeVar("T")

MIN_BACKOFF, MAX_BACKOFF = 0.05, 2.0
MIN_LEASE = 0.1
OUTAGES = ("lock-lost", "no-socket", "over-quota", "internal")
"""The codes after which `lead` campaigns again, beside those of `Unavailable` and `OutcomeUnknown`."""
REFUSALS = ("tls", "unauthenticated", "credential-expired")
"""Before the first term, these are more likely a wrong setting than an outage."""


def _finished(result: T) -> T:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the coroutine would run after the release: use `.aio`, or decorate an `async def`")
    # A function with `contextmanager` or `asynccontextmanager` returns its generator in a wrapper.
    body = getattr(result, "gen", None) if type(result).__module__ == "contextlib" else result
    if inspect.isgenerator(body) or inspect.isasyncgen(body):
        raise TypeError("a generator would run after the release: use `with` inside it")
    return result


def _awaited(result: T) -> T:
    """Wait for the work behind a future, where the guard cannot be handed on to it."""
    if isinstance(result, concurrent.futures.Future):
        concurrent.futures.wait([result])
    elif isinstance(result, asyncio.Future) and result.cancel():
        raise TypeError("the future would run after the release: use `.aio`")
    return _finished(result)


class Run(Generic[G]):
    """The two forms of `Request.run`."""

    def __init__(self, request: "Request[G]") -> None:
        self._request = request

    def __call__(self, function: Callable[Concatenate[G, P], T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        with self._request as guard, working(guard):
            return hold_for(guard, _finished(function(guard, *args, **kwargs)))

    async def aio(self, function: Callable[Concatenate[G, P], Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs) -> T:
        async with self._request as guard:
            with working(guard):
                return await function(guard, *args, **kwargs)


class Once:
    """The two forms of `Client.once`."""

    def __init__(self, client: "Locker") -> None:
        self._client = client

    def __call__(self, name: str, function: Callable[[Lock], object], *, at_least: Duration) -> bool:
        if inspect.iscoroutinefunction(function):
            raise TypeError("the coroutine would run after the release: use `.aio`")
        if lock := self._client._runner.call(lambda: self._begin(name, at_least)):
            with lock, working(lock):
                _awaited(function(lock))
        return lock is not None

    async def aio(self, name: str, function: Callable[[Lock], Awaitable[object]], *, at_least: Duration) -> bool:
        if lock := await self._client._runner.call_async(lambda: self._begin(name, at_least)):
            async with lock:
                with working(lock):
                    await function(lock)
        return lock is not None

    async def _begin(self, name: str, at_least: Duration) -> Lock | None:
        if not MIN_LEASE <= (at_least := seconds("at_least", at_least)) <= MAX_WAIT:
            raise ValueError(f"at_least must be between 0.1 seconds and 30 days, not {at_least!r}")
        with contextlib.suppress(NotAcquired):
            lock = await self._client.lock(name)._acquire(0)
            try:
                await self._record_run(name, at_least)
            except BaseException:
                lock._discard()
                raise
            return lock
        return None

    async def _record_run(self, name: str, at_least: float) -> None:
        """Take a lock that expires at once and leaves a lock delay, which needs neither a process nor a long session.

        Its session is left to expire, because closing it could count as a release.
        """
        pool = self._client._pool
        opened = await pool.link.send(Call("POST", "/sessions", pool.request, key=uuid.uuid4().hex))
        body: Json = {"sessionId": opened["sessionId"], "timeout": MIN_LEASE, "lockDelay": at_least}
        try:
            await pool.link.send(Call("POST", f"/locks/{segment(name + ':once')}/acquire", body, key=uuid.uuid4().hex))
        except Error as error:
            if error.code != "expired":  # The retry of a granted request finds it expired.
                raise


class Lead:
    """The two forms of `Client.lead`."""

    def __init__(self, client: "Locker") -> None:
        self._client = client

    def __call__(
        self,
        name: str,
        function: Callable[[Leadership], T],
        *,
        candidate: str | None = None,
        priority: int = 0,
        metadata: Mapping[str, str] | None = None,
    ) -> T:
        request, terms = self._client.campaign(name, candidate, priority=priority, metadata=metadata), _Terms()
        while True:
            with terms.next(), request as terms.leadership, working(terms.leadership):
                return _awaited(function(terms.leadership))
            time.sleep(terms.backoff())

    async def aio(
        self,
        name: str,
        function: Callable[[Leadership], Awaitable[T]],
        *,
        candidate: str | None = None,
        priority: int = 0,
        metadata: Mapping[str, str] | None = None,
    ) -> T:
        request, terms = self._client.campaign(name, candidate, priority=priority, metadata=metadata), _Terms()
        while True:
            with terms.next():
                async with request as terms.leadership:
                    with working(terms.leadership):
                        return await function(terms.leadership)
            await asyncio.sleep(terms.backoff())


class _Terms:
    """Decides whether and when to campaign again."""

    leadership: Leadership | None = None
    _backoff = MIN_BACKOFF
    _retried: tuple[str, ...] = OUTAGES

    @contextlib.contextmanager
    def next(self) -> Iterator[None]:
        """Suppress an outage during the campaign, and whatever the function raises after a loss."""
        try:
            yield
        except Exception as error:
            if self.leadership and self.leadership._was_lost():
                self._backoff, self._retried = MIN_BACKOFF, OUTAGES + REFUSALS
                level = logging.INFO if isinstance(error, LockLost) else logging.WARNING
                self.leadership._runner.log(level, "campaigning again after a loss: %r", error)
            elif self.leadership or not self._is_outage(error):
                raise
        self.leadership = None

    def _is_outage(self, error: Exception) -> bool:
        return isinstance(error, Unavailable | OutcomeUnknown) or (
            isinstance(error, Error) and error.code in self._retried
        )

    def backoff(self) -> float:
        self._backoff = min(2 * self._backoff, MAX_BACKOFF)
        return random.uniform(0.5, 1) * self._backoff
