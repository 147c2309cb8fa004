"""Runs the application's functions under a guard, in the caller's thread or task."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import logging
import math
import random
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Concatenate

from ._clock import Duration, now
from ._deferred import hold_for
from ._errors import Error, LockLost, OutcomeUnknown, Unavailable
from ._grants import Leadership, Lock
from ._guard import Guard
from ._job import Job
from ._work import working

if TYPE_CHECKING:
    from ._acquire import Locker, Request


MIN_BACKOFF, MAX_BACKOFF = 0.05, 1.0
WARNING_INTERVAL = 60
"""The minimum seconds between two warnings that a candidate cannot campaign."""
OUTAGES = ("lock-lost", "no-socket", "over-quota", "internal")
"""The codes after which `lead` campaigns again, beside those of `Unavailable` and `OutcomeUnknown`."""
REFUSALS = ("tls", "unauthenticated", "credential-expired")
"""Before the first term, these are more likely a wrong setting than an outage."""


def _finished[T](result: T) -> T:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the coroutine would run after the release: use `.aio`, or decorate an `async def`")
    # A function with `contextmanager` or `asynccontextmanager` returns its generator in a wrapper.
    body = getattr(result, "gen", None) if type(result).__module__ == "contextlib" else result
    if inspect.isgenerator(body) or inspect.isasyncgen(body):
        raise TypeError("a generator would run after the release: use `with` inside it")
    return result


def _awaited[T](result: T) -> T:
    """Wait for the work behind a future, where the guard cannot be handed on to it, and raise its exception."""
    if isinstance(result, asyncio.Future) and result.cancel():
        raise TypeError("the future would run after the release: use `.aio`")
    if isinstance(result, asyncio.Future | concurrent.futures.Future):
        result.result()
    return _finished(result)


async def _await_job(work: object) -> None:
    """Wait for a job's coroutine or future, and also for a future that is its result."""
    while isinstance(work, concurrent.futures.Future) or inspect.isawaitable(work):
        work = await (asyncio.wrap_future(work) if isinstance(work, concurrent.futures.Future) else work)
    _finished(work)


class Run[G: Guard]:
    """The two forms of `Request.run`."""

    def __init__(self, request: Request[G]) -> None:
        self._request = request

    def __call__[**P, T](self, function: Callable[Concatenate[G, P], T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        with self._request as guard, working(guard):
            return hold_for(guard, _finished(function(guard, *args, **kwargs)))

    async def aio[**P, T](
        self, function: Callable[Concatenate[G, P], Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        async with self._request as guard:
            with working(guard):
                return _finished(await function(guard, *args, **kwargs))


class Once:
    """The two forms of `Client.once`."""

    def __init__(self, client: Locker) -> None:
        self._client = client

    def __call__(
        self, name: str, function: Callable[[Lock], object], *, at_least: Duration, at_most: Duration | None = None
    ) -> bool:
        if inspect.iscoroutinefunction(function):
            raise TypeError("the coroutine would run after the release: use `.aio`")
        runner = self._client._runner
        with Job(self._client, name, at_least, at_most) as job:
            if not (lock := runner.call(job.start)):
                return False
            with lock:
                try:
                    with job.running(lock):
                        _awaited(function(lock))
                finally:
                    with contextlib.suppress(Error):
                        runner.call(lambda: job.reported(lock), cleanup=True)
        return True

    async def aio(
        self,
        name: str,
        function: Callable[[Lock], Awaitable[object]],
        *,
        at_least: Duration,
        at_most: Duration | None = None,
    ) -> bool:
        runner = self._client._runner
        with Job(self._client, name, at_least, at_most) as job:
            if not (lock := await runner.call_async(job.start)):
                return False
            async with lock:
                try:
                    with job.running(lock):
                        await _await_job(function(lock))
                finally:
                    with contextlib.suppress(Error):
                        await runner.call_async(lambda: job.reported(lock), cleanup=True)
        return True


class Lead:
    """The two forms of `Client.lead`."""

    def __init__(self, client: Locker) -> None:
        self._client = client

    def __call__[T](
        self,
        name: str,
        function: Callable[[Leadership], T],
        *,
        candidate: str | None = None,
        priority: int = 0,
        metadata: Mapping[str, str] | None = None,
    ) -> T:
        request = self._client.campaign(name, candidate, priority=priority, metadata=metadata)
        terms = _Terms(self._client, name)
        while True:
            with terms.next(), request as terms.leadership, working(terms.leadership):
                return _awaited(function(terms.leadership))
            time.sleep(terms.backoff())

    async def aio[T](
        self,
        name: str,
        function: Callable[[Leadership], Awaitable[T]],
        *,
        candidate: str | None = None,
        priority: int = 0,
        metadata: Mapping[str, str] | None = None,
    ) -> T:
        request = self._client.campaign(name, candidate, priority=priority, metadata=metadata)
        terms = _Terms(self._client, name)
        while True:
            with terms.next():
                async with request as terms.leadership:
                    with working(terms.leadership):
                        return _finished(await function(terms.leadership))
            await asyncio.sleep(terms.backoff())


class _Terms:
    """Decides whether and when to campaign again."""

    leadership: Leadership | None = None
    _backoff = MIN_BACKOFF
    _retried: tuple[str, ...] = OUTAGES
    _warned_at = -math.inf

    def __init__(self, client: Locker, name: str) -> None:
        self._client, self._name = client, name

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
            elif now() - self._warned_at >= WARNING_INTERVAL:
                self._warned_at = now()
                message = "cannot campaign in %r, and keeps trying: %s"
                self._client._runner.log(logging.WARNING, message, self._name, str(error))
        self.leadership = None

    def _is_outage(self, error: Exception) -> bool:
        return isinstance(error, Unavailable | OutcomeUnknown) or (
            isinstance(error, Error) and error.code in self._retried
        )

    def backoff(self) -> float:
        self._backoff = min(2 * self._backoff, MAX_BACKOFF)
        return random.uniform(0.5, 1) * self._backoff
