"""The calls that start and finish a run of a scheduled job."""

import uuid
from typing import TYPE_CHECKING

from ._clock import Duration, now, seconds
from ._errors import Error, Json
from ._grants import MAX_WAIT, Lock
from ._link import GIVE_UP, Call, segment
from ._report import ClientEvent
from ._work import caller

if TYPE_CHECKING:
    from ._acquire import Locker

MIN_LEASE = 0.1


def job_path(name: str) -> str:
    return f"/jobs/{segment(name)}"


class Job:
    """One attempt to run a job. Its coroutines run in the I/O thread."""

    def __init__(self, client: "Locker", name: str, at_least: Duration, at_most: Duration | None) -> None:
        self._at_least = seconds("at_least", at_least)
        if not MIN_LEASE <= self._at_least <= MAX_WAIT:
            raise ValueError(f"at_least must be between 0.1 seconds and 30 days, not {self._at_least!r}")
        self._at_most = None if at_most is None else seconds("at_most", at_most)
        self._client, self._name = client, name
        self._began = now()
        self.lock: Lock | None = None
        """The lock of a run that has started."""
        self.succeeded = False

    async def start(self) -> Lock | None:
        """Return the job's lock, or `None` if the job is skipped."""
        try:
            lock = await self._client.lock(self._name, lease=self._at_most)._acquire(0)
            try:
                await self._start_run(lock)
            except BaseException:
                lock._discard()
                raise
        except Error as error:
            if error.code not in ("held", "skipped"):
                raise
            self._client._runner.emit(ClientEvent("skipped", self._name, reason=str(error)), caller.get().context)
            return None
        self.lock = lock
        return lock

    async def finish(self) -> None:
        """Report the end of the run. Without the report, it counts as lost."""
        assert self.lock is not None
        duration = now() - self._began
        if self.lock._was_lost():
            # A guard gives up 1 % of its lease.
            outcome = "timed-out" if self._at_most and duration >= 0.98 * self._at_most else "lost"
        else:
            outcome = "succeeded" if self.succeeded else "failed"
        event = ClientEvent("ran", self._name, outcome=outcome, duration=duration)
        self._client._runner.emit(event, caller.get().context)
        await self._post(f"{job_path(self._name)}/finish", {"lockId": self.lock._id, "outcome": outcome}, GIVE_UP)

    async def _start_run(self, lock: Lock) -> None:
        try:
            await self._post(f"{job_path(self._name)}/start", {"lockId": lock._id, "atLeast": self._at_least})
        except Error as error:
            if error.code != "unknown-path":
                raise
            await self._start_by_lock_delay()

    async def _start_by_lock_delay(self) -> None:
        """For gateways up to 0.4.0: take a lock that expires at once and leaves a lock delay.

        Its session is left to expire, because closing it could count as a release.
        """
        opened = await self._post("/sessions", self._client._pool.request)
        body: Json = {"sessionId": opened["sessionId"], "timeout": MIN_LEASE, "lockDelay": self._at_least}
        try:
            await self._post(f"/locks/{segment(self._name + ':once')}/acquire", body)
        except Error as error:
            if error.code != "expired":  # The retry of a granted request finds it expired.
                raise

    async def _post(self, path: str, body: Json, limit: float | None = None) -> Json:
        return await self._client._pool.link.send(Call("POST", path, body, key=uuid.uuid4().hex, limit=limit))
