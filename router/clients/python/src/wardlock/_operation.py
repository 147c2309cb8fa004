"""Methods that are written once, as coroutines for the I/O thread, and have a blocking and an awaitable form."""

from collections.abc import Callable, Coroutine
from functools import partial, wraps
from types import MethodType
from typing import Any, Concatenate, Protocol, Self, cast, overload

from ._gate import Ticket
from ._runner import Runner

CLEANUPS = ("release", "close")


class _HasRunner(Protocol):
    @property
    def _runner(self) -> Runner: ...


class _HasGate(_HasRunner, Protocol):
    def _ticket(self, operation: str) -> Ticket: ...


class _OperationType(type):
    def __instancecheck__(cls, instance: object) -> bool:
        """Accept the methods that `acquiring` returns."""
        is_acquiring = isinstance(instance, MethodType) and hasattr(instance, "aio")
        return super().__instancecheck__(cast(MethodType, instance).__self__ if is_acquiring else instance)


class Operation[**P, T](metaclass=_OperationType):
    """A method with two forms: `client.get(path)` blocks, and `await client.get.aio(path)` does not."""

    def __init__(self, runner: Runner, method: Callable[P, Coroutine[Any, Any, T]]) -> None:
        self._runner, self.__wrapped__, self.__doc__ = runner, method, method.__doc__

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        """Block until the call is done. `KeyboardInterrupt` cancels it."""
        method = self.__wrapped__
        return self._runner.call(partial(method, *args, **kwargs), cleanup=method.__name__ in CLEANUPS)

    async def aio(self, *args: P.args, **kwargs: P.kwargs) -> T:
        """Wait for the call in the running event loop. Cancelling the task cancels it."""
        method = self.__wrapped__
        return await self._runner.call_async(partial(method, *args, **kwargs), cleanup=method.__name__ in CLEANUPS)


class operation[S: _HasRunner, **P, T]:  # noqa: N801 - It is a decorator, like `property`.
    """Turns a coroutine method that runs in the I/O thread into an `Operation`."""

    def __init__(self, method: Callable[Concatenate[S, P], Coroutine[Any, Any, T]]) -> None:
        self._method = method

        # The class shows a plain function, so that `help` and documentation tools describe the blocking form.
        @wraps(method)
        def blocking(instance: S, /, *args: P.args, **kwargs: P.kwargs) -> T:
            return self.__get__(instance)(*args, **kwargs)

        self._blocking: Callable[Concatenate[S, P], T] = blocking

    @overload
    def __get__(self, instance: None, owner: type) -> Callable[Concatenate[S, P], T]: ...
    @overload
    def __get__(self, instance: S, owner: type | None = None) -> Operation[P, T]: ...
    def __get__(self, instance: S | None, owner: type | None = None) -> object:
        if instance is None:
            return self._blocking
        return self._bind(instance)

    def _bind(self, instance: S) -> object:
        return Operation(instance._runner, self._method.__get__(instance))


class _GatedOperation[**P, T](Operation[P, T]):
    def __init__(self, owner: _HasGate, method: Callable[P, Coroutine[Any, Any, T]]) -> None:
        self._owner, self.__wrapped__, self.__doc__ = owner, method, method.__doc__

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        ticket = self._owner._ticket(self.__wrapped__.__name__)
        return ticket.gate.runner.call(partial(self.__wrapped__, *args, **kwargs), ticket=ticket)

    async def aio(self, *args: P.args, **kwargs: P.kwargs) -> T:
        ticket = self._owner._ticket(self.__wrapped__.__name__)
        return await ticket.gate.runner.call_async(partial(self.__wrapped__, *args, **kwargs), ticket=ticket)


class gated[S: _HasGate, **P, T](operation[S, P, T]):  # noqa: N801
    """An operation that passes a `Gate`."""

    def _bind(self, instance: S) -> object:
        return _GatedOperation(instance, self._method.__get__(instance))


class acquiring[S: _HasGate, **P, T](operation[S, P, T]):  # noqa: N801
    """A gated operation whose result its caller must release.

    CPython runs signal handlers after the call of an object, before the caller can store the result or enter a `try`.
    It does not after the call of a method, so this gives a method.
    """

    def _bind(self, instance: S) -> object:
        @wraps(self._method)
        def blocking(bound: Operation[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
            ticket = instance._ticket(self._method.__name__)
            return ticket.gate.runner.call(partial(bound.__wrapped__, *args, **kwargs), ticket=ticket)

        bound = _GatedOperation(instance, self._method.__get__(instance))
        vars(blocking)["aio"] = bound.aio
        return MethodType(blocking, bound)


class Closing:
    """Makes a class with the operation `close` a context manager, for `with` and `async with`."""

    close: operation[Any, [], None]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close.aio()
