"""The I/O thread, and the way into it from other threads and event loops.

Each client runs an event loop in a thread of its own, which owns the connection and the sessions. So keep-alives go
out while the application's event loop is blocked, and one implementation serves threads and asyncio: a method is
written as a coroutine for the I/O thread, and `operation` gives it a blocking and an awaitable form.

# Invariants
1. A cleanup always runs up to its first `await`, even if its caller is interrupted. A release relies on that.
2. If the caller is interrupted, the operation is skipped or cancelled, or its result is discarded.
3. Once the runner is closed, no operation suspends: it returns or raises `Closed`. The exception is a cleanup, such as
   a release, for as long as the I/O thread runs.
4. The way in takes no lock, and no thread waits for an operation that needs this thread.
"""

import asyncio
import contextlib
import logging
import math
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from ._clock import now
from ._errors import Closed, Error
from ._gate import Ticket
from ._holds import Holds
from ._loop import Loop
from ._report import ClientEvent, Hook, Reporter, log
from ._streams import POLL, wait_for_room
from ._threads import Callback, Mailbox, local, new_lock, new_signal, process, start_thread
from ._work import Caller, caller, has_given_up, inside, thread_owner

if TYPE_CHECKING:
    from ._registration import InstanceId
    from ._session import LiveSession

FLUSH_TIMEOUT = 0.25
INHERITED = "it was inherited from the parent process"

type Work[T] = Callable[[], Coroutine[Any, Any, T]]


class Resource:
    """A result that must be given back if its caller is gone when it arrives."""

    def _discard(self) -> object:
        raise NotImplementedError


class LoopMailbox(Mailbox):
    """The mailbox of an asyncio loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        def schedule(drain: Callback) -> None:
            try:
                loop.call_soon_threadsafe(drain)
            except RuntimeError:
                if not loop.is_closed():
                    raise

        super().__init__(schedule)
        self.loop = loop

    @classmethod
    def current(cls) -> LoopMailbox:
        """Return the mailbox of the running event loop."""
        loop = asyncio.get_running_loop()
        mailbox: LoopMailbox | None = getattr(local, "mailbox", None)
        if mailbox is None or mailbox.loop is not loop:
            mailbox = local.mailbox = cls(loop)
        return mailbox


class Runner:
    """The I/O thread of one client. It starts at the first call."""

    def __init__(self, hook: Hook | None) -> None:
        self.hook = hook
        self.close_reason: str | None = None
        self.started = self._stopped = self._threadless = False
        self._process = process()
        self._parts: list[tuple[Loop, Reporter, Reporter]] = []
        self._running = new_lock()
        self._last_loss: ClientEvent | None = None
        self._delivered_loss: ClientEvent | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.closed_sessions: set[LiveSession] = set()
        """The sessions that are closed and have not ended yet. The thread runs until they have."""
        self.holds = Holds()
        self.instances: weakref.WeakValueDictionary[str, InstanceId] = weakref.WeakValueDictionary()
        """The ids that registrations use, by path."""
        self.watch_tokens: dict[str, asyncio.Task[str | None]] = {}
        """The latest reads of the watch tokens that registrations need, by service."""

    @property
    def closed(self) -> str | None:
        """The reason why no more calls are accepted."""
        return self.close_reason or (None if self._process == process() else INHERITED)

    def is_closing(self) -> bool:
        """Return whether the thread is still at work for a closed client."""
        has_thread = self.started and self._process == process() and not (self._threadless or sys.is_finalizing())
        return has_thread and bool(self.close_reason) and not self._stopped

    def accepts(self, *, cleanup: bool) -> bool:
        """Return whether the I/O thread takes an operation."""
        return not self.closed or (cleanup and self.is_closing())

    def check(self) -> None:
        if self.close_reason or self._process != process():
            raise Closed(self.close_reason or INHERITED)

    def call[T](self, work: Work[T], *, cleanup: bool = False, ticket: Ticket | None = None) -> T:
        """Run `work` in the I/O thread, and block until it is done. A `cleanup` has no result, and need not block."""
        if cleanup and self._inside() and self.accepts(cleanup=True):
            self.detach(work)
            return cast(T, None)
        wait, notify = new_signal()
        job = Job(self, work, notify, cleanup=cleanup, ticket=ticket)
        try:
            if self._submit(job, cleanup=cleanup):
                while self._threadless and not job.done:
                    self._run(0.01)
                # Without a timeout, Ctrl-C would go unnoticed on Windows, or if another thread receives the signal.
                while not wait(timeout=1) and not job.done:
                    if self._process != process():
                        raise Closed(INHERITED)
            return job.outcome()
        except BaseException:
            job.abandon()
            raise

    async def call_async[T](self, work: Work[T], *, cleanup: bool = False, ticket: Ticket | None = None) -> T:
        """Run `work` in the I/O thread, and wait for it without blocking the caller's event loop."""
        mailbox, task = LoopMailbox.current(), asyncio.current_task()
        done: asyncio.Future[None] = mailbox.loop.create_future()
        notify = partial(mailbox.post, partial(resolve, done))
        job = Job(self, work, notify, task, cleanup=cleanup, ticket=ticket)
        try:
            if self._submit(job, cleanup=cleanup):
                if self._threadless:
                    raise Closed("the interpreter is exiting and starts no thread: use the blocking form")
                await done
            return job.outcome()
        except BaseException:
            job.abandon()
            raise

    def detach(self, work: Work[object]) -> None:
        """Run `work` in the I/O thread, without waiting for it."""
        self.post(Job(self, work, lambda: None).start)

    def post(self, callback: Callback) -> None:
        if not self.started:
            self._start()
        self.loop.mailbox.post(callback)

    def spawn[T](self, coroutine: Coroutine[Any, Any, T], *, eager: bool = False) -> asyncio.Task[T]:
        """Start a background task in the I/O thread. It is cancelled when the runner stops."""
        task = asyncio.Task(coroutine, loop=self.loop, eager_start=eager)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def log(self, level: int, message: str, *args: object, error: BaseException | None = None) -> None:
        def write() -> None:
            wait_for_room()
            log.log(level, message, *args, exc_info=error)

        self._logs.post(write)

    def emit(self, event: ClientEvent, context: Context | None = None) -> None:
        if hook := self.hook:
            if event.kind == "lost":
                self._last_loss = event
            self._events.post(lambda: (context or Context()).copy().run(self._deliver, hook, event))

    def outside(self, callback: Callback) -> None:
        """Run a callback that may block: at once, unless this is an I/O thread."""
        if self._inside():
            self._logs.post(callback)
        else:
            callback()

    async def flush(self) -> None:
        """Give the last logs and events a moment, because the process may exit next."""
        end = self.loop.time() + FLUSH_TIMEOUT
        while (self._logs.pending or self._events.pending) and self.loop.time() < end:  # noqa: ASYNC110
            await asyncio.sleep(0.002)

    def stop(self) -> None:
        self._stopped = True
        self.loop.stop()

    def _deliver(self, hook: Hook, event: ClientEvent) -> None:
        inside.set(())  # The hook is no part of the caller's guarded function, which `close` must still wait for.
        has_room = wait_for_room(prints=True, give_up=lambda: self._last_loss is not self._delivered_loss)
        if event.kind == "lost":
            self._delivered_loss = event
        if not has_room:
            # Only a loss is worth the risk that the hook blocks, and those that wait for it run first.
            if event.kind != "lost":
                return
            wait, _ = new_signal()
            wait(timeout=POLL)
        try:
            hook(event)
        except Exception as error:
            self.log(logging.ERROR, "on_event has failed for %s", event, error=error)

    def _inside(self) -> bool:
        """Return whether this thread is the I/O thread of any client, or one that ours may be waiting for."""
        state = local.__dict__
        return bool(state.get("is_io") or (self.started and state.get("serves") is self.loop))

    def _submit(self, job: Job[Any], *, cleanup: bool) -> bool:
        """Hand a job to the I/O thread. Return false if that has stopped and cannot be relied on to run it."""
        if sys.is_finalizing():  # No other thread runs any more.
            self.close_reason = self.close_reason or "the interpreter is exiting"
        if not self.closed or (cleanup and self.is_closing()):
            if self._inside():
                raise Error(
                    "a finalizer or token function in the client's thread can only release and close", "reentry"
                )
            if ticket := job.caller.ticket:
                ticket.gate.enter(ticket, job)
            else:
                self.post(job.start)
            job.submitted = not self.close_reason or self.accepts(cleanup=cleanup) or job.started
        return job.submitted

    def _start(self) -> None:
        """Start the thread. If several callers do so at once, the first parts and the first thread win."""
        loop = Loop()
        loop.set_exception_handler(lambda _, c: self.log(logging.ERROR, "%s", c["message"], error=c.get("exception")))
        self._parts.append((loop, Reporter("wardlock-log"), Reporter("wardlock-events")))
        self.loop, self._logs, self._events = self._parts[0]
        if loop is not self.loop:
            loop.close()
        try:
            start_thread("wardlock", self._run)
        except RuntimeError as error:
            if "shutdown" not in str(error):
                raise
            self._threadless = True  # Python starts no thread while it shuts down, so the callers run the loop.
        self.started = True

    def _run(self, duration: float | None = None) -> None:
        if not self._running.acquire(timeout=duration or 0):
            return
        local.is_io = True
        try:
            if not self._stopped:
                timer = duration and self.loop.call_later(duration, self.loop.stop)
                self.loop.run_forever()
                if timer:
                    timer.cancel()
                if self._stopped:
                    with (
                        contextlib.closing(self._logs),
                        contextlib.closing(self._events),
                        contextlib.closing(self.loop),
                    ):
                        self.loop.run_until_complete(self._finish())
        finally:
            local.is_io = False
            self._running.release()

    async def _finish(self) -> None:
        while self.loop.mailbox.callbacks:
            self.loop.mailbox.drain()
        for task in self._tasks:
            task.cancel()
        if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(tasks, timeout=1)


class Job[T]:
    """One call of an operation."""

    _result: T
    _error: BaseException | None = None
    task: asyncio.Task[None] | None = None
    submitted = started = done = _is_abandoned = False

    def __init__(
        self,
        runner: Runner,
        work: Work[T],
        notify: Callback,
        task: asyncio.Task[Any] | None = None,
        *,
        cleanup: bool = False,
        ticket: Ticket | None = None,
    ) -> None:
        self.caller = Caller(
            threading.get_ident(),
            None if task is None else id(task),
            inside.get(),
            copy_context() if runner.hook else None,
            thread_owner.get(),
            cleanup and has_given_up(task),
            ticket,
        )
        self._runner, self._work, self._notify, self._is_cleanup = runner, work, notify, cleanup

    def start(self) -> None:
        self.started = True
        if self._is_cleanup or not self._is_abandoned:
            self.task = asyncio.Task(self._run(), loop=self._runner.loop, eager_start=True)  # It keeps invariant 1.

    def refuse(self, error: Error) -> None:
        """End a job that has not started."""
        self._error, self.done = error, True
        self._notify()

    def abandon(self) -> None:
        runner, self._is_abandoned = self._runner, True
        ticket = self.caller.ticket
        if self._error:
            if ticket:
                ticket.gate.leave(ticket, is_typical=False)
            return
        if ticket:
            ticket.gate.give_up(ticket, has_started=self.started)
        if (self.started or self._is_cleanup) and runner.started and runner.accepts(cleanup=True):
            runner.post(self._cancel)

    def outcome(self) -> T:
        if not self.submitted:
            return self._run_closed()
        if self._error:
            raise self._error
        if ticket := self.caller.ticket:
            ticket.gate.leave(ticket, is_typical=not ticket.has_waited)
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

    async def _run(self) -> None:
        caller.set(self.caller)
        try:
            self._result = await self._work()
        except asyncio.CancelledError:
            self._error = Closed(self._runner.closed or "the call was cancelled")
        except Exception as error:
            self._error = error
        if not self._runner.close_reason:
            del self._work  # It refers to the client, which the caller may drop next.
        self.done = True
        self._notify()

    def _cancel(self) -> None:
        if self.task and not self.task.cancel() and not self._error and isinstance(self._result, Resource):
            self._result._discard()


def resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


class Waiters:
    """The tasks of the I/O thread that wait for something to change."""

    def __init__(self) -> None:
        self._futures: set[asyncio.Future[None]] = set()

    async def wait(self, end: float = math.inf) -> None:
        """Wait for the next `wake`, at most until the time `end`."""
        loop = asyncio.get_running_loop()
        self._futures.add(woken := loop.create_future())
        timer = None if end == math.inf else loop.call_later(end - now(), resolve, woken)
        try:
            await woken
        finally:
            if timer:
                timer.cancel()
            self._futures.remove(woken)

    def wake(self) -> None:
        for future in self._futures:
            resolve(future)
