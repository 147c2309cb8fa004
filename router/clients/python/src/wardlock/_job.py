"""The steps of a run of a scheduled job, which RULES.md describes."""

import asyncio
import contextlib
import logging
import random
from collections.abc import Iterator
from contextvars import Context
from typing import TYPE_CHECKING

from ._call import GIVE_UP, Call, new_key, segment
from ._clock import Duration, now, seconds
from ._errors import Error, Json
from ._grants import MAX_WAIT, Lock
from ._report import ClientEvent
from ._runner import INHERITED
from ._work import caller, working

if TYPE_CHECKING:
    from ._acquire import Locker

MIN_LEASE = 0.1
MIN_PAUSE, MAX_PAUSE = 0.05, 1.0
"""The pause between two attempts to claim a job that another host is starting."""
PERMIT_TIMEOUT = 1.0
"""The time for which a started run keeps its permit. Its event loop may be blocked by a call that needs one."""
REPORT_TIMEOUT = 60.0
"""The limit for the retries of the report of a run's end. Without the report, the run counts as lost."""


def job_path(name: str) -> str:
    return f"/jobs/{segment(name)}"


class Job:
    """One attempt to run a job, as a context manager. Its coroutines run in the I/O thread.

    From the claim on, a task waits there to report the end. So the report needs nothing from a caller that is
    interrupted, and goes out even if the client is closed.
    """

    def __init__(self, client: Locker, name: str, at_least: Duration, at_most: Duration | None) -> None:
        self._at_least = seconds("at_least", at_least)
        if not MIN_LEASE <= self._at_least <= MAX_WAIT:
            raise ValueError(f"at_least must be between 0.1 seconds and 30 days, not {self._at_least!r}")
        self._at_most = None if at_most is None else seconds("at_most", at_most)
        self._client, self._runner, self._name = client, client._runner, name
        self._claimed_at = now()
        self._context: Context | None = None
        self._has_permit = self._is_skipped = False
        self._ran: ClientEvent | None = None
        """The end of the function, if it was called."""
        self._ended = asyncio.Event()
        self._report: asyncio.Task[None] | None = None

    def __enter__(self) -> Job:
        return self

    def __exit__(self, *exception: object) -> None:
        if self._ran:
            self._runner.emit(self._ran, self._context)
        elif not self._ended.is_set():
            self._end()

    async def start(self) -> Lock | None:
        """Return the job's lock once the cluster has recorded the run, or `None` if the job is skipped."""
        self._context = caller.get().context
        try:
            lock = await self._claim()
            lock._session.reporting.add(lock)
            self._report = self._runner.spawn(self._report_end(lock))
            await self._start_run(lock)
        except Error as error:
            self._is_skipped = error.code in ("held", "skipped")
            self._ended.set()
            if self._report:
                await asyncio.wait([self._report], timeout=GIVE_UP)
            if not self._is_skipped:
                raise
            if error.code == "held":
                message = "the job %r is due, but is skipped because an earlier run still holds its lock (see at_most)"
                self._runner.log(logging.WARNING, message, self._name)
            self._runner.emit(ClientEvent("skipped", self._name, reason=str(error)), self._context)
            return None
        return lock

    @contextlib.contextmanager
    def running(self, lock: Lock) -> Iterator[None]:
        """Surround the function. If the lock is lost before that, the job goes back to the other hosts."""
        has_begun = succeeded = False
        try:
            with working(lock):
                has_begun = True
                self._runner.detach(lambda: self._confirm(lock))
                yield
                succeeded = True
        finally:
            if has_begun:
                duration = now() - self._claimed_at
                outcome = self._outcome(lock, succeeded, duration)
                self._ran = ClientEvent("ran", self._name, outcome=outcome, duration=duration)
            self._end()

    async def reported(self, lock: Lock) -> None:
        """Wait for the report, which must precede the release. Without a prompt answer it goes on in the background."""
        if self._report and self._runner.accepts(cleanup=True):
            lock._release_after = self._runner.spawn(asyncio.wait([self._report], timeout=GIVE_UP))
            if not caller.get().has_given_up:
                await asyncio.wait([lock._release_after])

    def _end(self) -> None:
        if self._runner.started and self._runner.closed != INHERITED:
            self._runner.post(self._ended.set)

    def _outcome(self, lock: Lock, succeeded: bool, duration: float) -> str:
        if not lock._was_lost():
            return "succeeded" if succeeded else "failed"
        if self._at_most and duration >= 0.98 * self._at_most:  # A guard gives up 1 % of its lease.
            return "timed-out"
        # `close` keeps the lock until the function has ended.
        return "succeeded" if succeeded and lock._loss == self._runner.close_reason else "lost"

    async def _claim(self) -> Lock:
        """Take the job and its lock. Wait while another host is starting the job."""
        request, pause = self._client._claim_job(self._name, self._at_least, self._at_most), MIN_PAUSE
        while True:
            self._runner.check()
            self._has_permit = await self._client._pool.starts.acquire()
            self._claimed_at = now()
            try:
                return await request._acquire(0)
            except BaseException as error:
                self._return_permit()
                if not isinstance(error, Error) or error.code != "starting":
                    raise
            await self._runner.spawn(asyncio.sleep(random.uniform(0.5, 1) * pause))  # Closing cancels it.
            pause = min(2 * pause, MAX_PAUSE)

    async def _start_run(self, lock: Lock) -> None:
        body = {"lockId": lock._id, "atLeast": self._at_least}
        call = Call("POST", f"{job_path(self._name)}/start", body, key=new_key())
        try:
            await self._client._pool.link.send(call)
        finally:
            self._runner.loop.call_later(PERMIT_TIMEOUT, self._return_permit)

    def _return_permit(self) -> None:
        if self._has_permit:
            self._has_permit = False
            self._client._pool.starts.release()

    async def _confirm(self, lock: Lock) -> None:
        self._return_permit()
        with contextlib.suppress(Error):  # The other hosts then wait for the report.
            await self._tell("confirm", {"lockId": lock._id})

    async def _report_end(self, lock: Lock) -> None:
        try:
            await self._ended.wait()
            self._return_permit()
            if not self._is_skipped:
                outcome = self._ran.outcome if self._ran else "not-started"
                with contextlib.suppress(Error):  # The caller needs the result of the job, and not that of the report.
                    await self._tell("finish", {"lockId": lock._id, "outcome": outcome})
        finally:
            self._return_permit()
            lock._session.reporting.discard(lock)
            if not self._ran:
                lock._discard()

    async def _tell(self, step: str, body: Json) -> None:
        """Send an idempotent call about the run. It is retried through an outage, like one that is in doubt."""
        call = Call("POST", f"{job_path(self._name)}/{step}", body, limit=REPORT_TIMEOUT, maybe_applied=True)
        call.outlives_close = True
        await self._client._pool.link.send(call)
