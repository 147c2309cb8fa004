"""The I/O thread, and the way into it from other threads and event loops.

Each client runs an event loop in a thread of its own, which owns the connection and the sessions. So keep-alives go
out while the application's event loop is blocked, and one implementation serves threads and asyncio: a method is
written as a coroutine for the I/O thread, and `operation` gives it a blocking and an awaitable form.

# Invariants
1. An operation always runs up to its first `await`, even if its caller is interrupted. A release relies on that.
2. If the caller is interrupted, the operation is cancelled, or its result is discarded.
3. Once the runner is closed, no operation suspends: it returns or raises `Closed`.
"""

import asyncio
import contextlib
import functools
import logging
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, overload

from ._errors import Closed

if TYPE_CHECKING:
    from typing_extensions import Self

log = logging.getLogger("wardlock")

P = ParamSpec("P")
T = TypeVar("T")


class Resource:
    """A result that must be given back if its caller is gone when it arrives."""

    def _discard(self) -> object:
        raise NotImplementedError


class Mailbox:
    """Passes callbacks to an event loop from any thread. A burst wakes the loop once, so calls travel together."""

    _local = threading.local()

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._callbacks: deque[Callable[[], object]] = deque()
        self._woken = False

    @classmethod
    def current(cls) -> "Mailbox":
        """Return the mailbox of the running event loop."""
        loop = asyncio.get_running_loop()
        mailbox: Mailbox | None = getattr(cls._local, "mailbox", None)
        if mailbox is None or mailbox.loop is not loop:
            mailbox = cls._local.mailbox = cls(loop)
        return mailbox

    def post(self, callback: Callable[[], object], *, wake: bool = False) -> None:
        self._callbacks.append(callback)
        if wake or not self._woken:
            self._woken = True
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self.loop.call_soon_threadsafe(self.drain)

    def drain(self) -> None:
        self._woken = False
        while self._callbacks:
            self._callbacks.popleft()()


class Runner:
    """The I/O thread of one client. It starts at the first call."""

    def __init__(self) -> None:
        self.closed: str | None = None
        """The reason why no more calls are accepted."""
        self.mailbox: Mailbox | None = None
        self._starting = threading.Lock()
        self._tasks: set[asyncio.Task[Any]] = set()

    def check(self) -> None:
        if self.closed:
            raise Closed(self.closed)

    def call(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `work` in the I/O thread, and block until it is done."""
        done = threading.Lock()
        done.acquire()
        job = _Job(self, work, done.release)
        try:
            if job.submit():
                # Without a timeout, Ctrl-C would go unnoticed on Windows, or if another thread receives the signal.
                while not done.acquire(timeout=1):
                    pass
        except BaseException:
            job.abandon()
            raise
        return job.outcome()

    async def call_async(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `work` in the I/O thread, and wait for it without blocking the caller's event loop."""
        mailbox = Mailbox.current()
        done = mailbox.loop.create_future()
        job = _Job(self, work, lambda: mailbox.post(lambda: resolve(done)))
        try:
            if job.submit():
                await done
        except BaseException:
            job.abandon()
            raise
        return job.outcome()

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a background task in the I/O thread. It is cancelled when the runner stops."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def start(self) -> Mailbox:
        with self._starting:
            if self.mailbox is None:
                mailbox = Mailbox(asyncio.SelectorEventLoop())
                mailbox.loop.set_default_executor(_DaemonExecutor())
                threading.Thread(target=self._run, args=[mailbox], name="wardlock", daemon=True).start()
                self.mailbox = mailbox
            return self.mailbox

    def _run(self, mailbox: Mailbox) -> None:
        with contextlib.closing(mailbox.loop) as loop:
            loop.run_forever()
            loop.run_until_complete(self._finish(mailbox))

    async def _finish(self, mailbox: Mailbox) -> None:
        mailbox.drain()
        for task in self._tasks:
            task.cancel()
        if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(tasks, timeout=1)


class _Job(Generic[T]):
    """One call of an operation."""

    __slots__ = ("_error", "_notify", "_result", "_runner", "_submitted", "_task", "_work")
    _result: T

    def __init__(self, runner: Runner, work: Callable[[], Coroutine[Any, Any, T]], notify: Callable[[], None]) -> None:
        self._runner, self._work, self._notify = runner, work, notify
        self._submitted = False
        self._task: asyncio.Task[None] | None = None
        self._error: BaseException | None = None

    def submit(self) -> bool:
        """Hand the job to the I/O thread. Return false if that has stopped and cannot be relied on to run it."""
        if not self._runner.closed:
            (self._runner.mailbox or self._runner.start()).post(self._start)
        self._submitted = not self._runner.closed or self._task is not None
        return self._submitted

    def abandon(self) -> None:
        if (mailbox := self._runner.mailbox) and not self._runner.closed:
            # The interrupt may have come between the two steps of waking the loop. `call_soon` keeps invariant 1.
            mailbox.post(lambda: mailbox.loop.call_soon(self._cancel), wake=True)

    def outcome(self) -> T:
        if not self._submitted:
            return self._run_closed()
        if self._error:
            raise self._error
        return self._result

    def _run_closed(self) -> T:
        """Run the operation in the caller's thread, which needs no event loop because of invariant 3."""
        with contextlib.closing(self._work()) as coroutine:
            try:
                coroutine.send(None)
            except StopIteration as stop:
                self._result = stop.value
                return self._result
        raise AssertionError("invariant 3: an operation has suspended after close")

    def _start(self) -> None:
        self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        try:
            self._result = await self._work()
        except asyncio.CancelledError:
            self._error = Closed(self._runner.closed or "the call was cancelled")
        except Exception as error:
            self._error = error
        self._notify()

    def _cancel(self) -> None:
        if self._task and not self._task.cancel() and not self._error and isinstance(self._result, Resource):
            self._result._discard()


class _DaemonExecutor(ThreadPoolExecutor):
    """Runs name lookups and token functions. The standard executor refuses work once the main thread has ended."""

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                future.set_result(function(*args, **kwargs))
            except Exception as error:
                future.set_exception(error)

        threading.Thread(target=run, name="wardlock-connect", daemon=True).start()
        return future


def resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


class _HasRunner(Protocol):
    @property
    def _runner(self) -> Runner: ...


S = TypeVar("S", bound=_HasRunner)


class Operation(Generic[P, T]):
    """A method with two forms: `client.get(path)` blocks, and `await client.get.aio(path)` does not."""

    def __init__(self, runner: Runner, method: Callable[P, Coroutine[Any, Any, T]]) -> None:
        self._runner, self.__wrapped__, self.__doc__ = runner, method, method.__doc__

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        """Block until the call is done. `KeyboardInterrupt` cancels it."""
        return self._runner.call(lambda: self.__wrapped__(*args, **kwargs))

    async def aio(self, *args: P.args, **kwargs: P.kwargs) -> T:
        """Wait for the call in the running event loop. Cancelling the task cancels it."""
        return await self._runner.call_async(lambda: self.__wrapped__(*args, **kwargs))


class operation(Generic[S, P, T]):  # noqa: N801 - It is a decorator, like `property`.
    """Turns a coroutine method that runs in the I/O thread into an `Operation`."""

    def __init__(self, method: Callable[Concatenate[S, P], Coroutine[Any, Any, T]]) -> None:
        self._method = method

        # The class shows a plain function, so that `help` and documentation tools describe the blocking form.
        @functools.wraps(method)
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
        return Operation(instance._runner, self._method.__get__(instance))


class Closing:
    """Makes a class with the operation `close` a context manager, for `with` and `async with`."""

    close: "operation[Any, [], None]"

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close.aio()
