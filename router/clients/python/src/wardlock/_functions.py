"""Runs the application's functions under a guard, in the caller's thread or task."""

import asyncio
import contextlib
import inspect
import logging
import random
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Concatenate, Generic, ParamSpec, TypeVar

from ._errors import LockLost, OutcomeUnknown, Unavailable
from ._grants import Leadership
from ._guard import Guard

if TYPE_CHECKING:
    from ._acquire import Locker, Request

G = TypeVar("G", bound=Guard)
P = ParamSpec("P")
T = TypeVar("T")

MIN_BACKOFF, MAX_BACKOFF = 0.05, 2.0


def _finished(result: T) -> T:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the coroutine would run after the release: use `.aio`, or decorate an `async def`")
    # A function with `contextmanager` or `asynccontextmanager` returns its generator in a wrapper.
    body = getattr(result, "gen", None) if type(result).__module__ == "contextlib" else result
    if inspect.isgenerator(body) or inspect.isasyncgen(body):
        raise TypeError("a generator would run after the release: use `with` inside it")
    return result


class Run(Generic[G]):
    """The two forms of `Request.run`."""

    def __init__(self, request: "Request[G]") -> None:
        self._request = request

    def __call__(self, function: Callable[Concatenate[G, P], T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        with self._request as guard:
            return _finished(function(guard, *args, **kwargs))

    async def aio(self, function: Callable[Concatenate[G, P], Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs) -> T:
        async with self._request as guard:
            return await function(guard, *args, **kwargs)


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
            with terms.next(), request as terms.leadership:
                return _finished(function(terms.leadership))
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
                    return await function(terms.leadership)
            await asyncio.sleep(terms.backoff())


class _Terms:
    """Decides whether and when to campaign again."""

    leadership: Leadership | None = None
    _backoff = MIN_BACKOFF

    @contextlib.contextmanager
    def next(self) -> Iterator[None]:
        """Suppress an outage during the campaign, and whatever the function raises after a loss."""
        try:
            yield
        except Exception as error:
            if self.leadership and self.leadership._was_lost():
                self._backoff = MIN_BACKOFF
                level = logging.INFO if isinstance(error, LockLost) else logging.WARNING
                self.leadership._runner.log(level, "campaigning again after a loss: %r", error)
            elif self.leadership or not isinstance(error, Unavailable | OutcomeUnknown | LockLost):
                raise
        self.leadership = None

    def backoff(self) -> float:
        self._backoff = min(2 * self._backoff, MAX_BACKOFF)
        return random.uniform(0.5, 1) * self._backoff
