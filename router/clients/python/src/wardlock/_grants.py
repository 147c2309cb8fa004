"""The kinds of guards, and the check that their grants still exist (rule 3)."""

import asyncio
import contextlib
import math
from collections.abc import Mapping, Sequence
from functools import cached_property
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from ._call import Call, segment
from ._clock import DRIFT, Duration, now, seconds
from ._errors import Error, Json, OutcomeUnknown, Unavailable
from ._guard import Guard, Names
from ._operation import operation
from ._types import Mode

if TYPE_CHECKING:
    from ._session import LiveSession

MAX_WAIT = 30 * 24 * 3600


class Lock(Guard):
    """A held lock.

    Attributes:
        name: The name of the lock.
        token: The fencing token, which is higher than that of every earlier holder. Send it with each write.
    """

    def __init__(self, session: LiveSession, names: Names, name: str, grant: Json, lease: float | None) -> None:
        super().__init__(session, names)
        self.name, self._lease = name, lease
        self.token: int = grant["fencingToken"]
        self._id: str = grant["lockId"]
        self._conversion: Call | None = None
        self._release_after: asyncio.Task[object] | None = None
        """The wait for the report of its job, which the next run must not overtake."""

    @operation
    async def renew(self, lease: Duration | None = None) -> None:
        """Let the lease end `lease` seconds from now, by default as many as before. The token stays the same."""
        self.check()
        if (lease := self._lease if lease is None else lease) is None:
            raise ValueError("the lock has no lease: pass one, or let the lock live as long as its session")
        if (lease := seconds("lease", lease)) < 0.1:
            raise ValueError(f"lease must be at least 0.1 seconds, not {lease!r}")
        async with self._turn:
            end = now() + DRIFT * lease
            # A shorter lease may take effect without an answer.
            self._set_lease_end(min(self._lease_end, end))
            self.check()
            await self._change(f"/locks/{segment(self.name)}/renew", {"lockId": self._id, "timeout": lease})
            self._set_lease_end(end)
            self._lease = lease
        self.check()

    @operation
    async def convert(self, mode: Mode, *, wait: Duration | None = None) -> None:
        """Change the mode without releasing the lock, which gets a new `token`.

        An upgrade waits for the other holders. If it fails with `NotAcquired`, you keep the lock as it is. If the call
        is interrupted or gets no answer, the mode is unknown, and so the guard is lost.
        """
        self.check()
        wait = min(seconds("wait", wait), MAX_WAIT)
        uses = {name: use._replace(mode=mode) for name, use in self._uses.items()}
        if wait:
            self._runner.holds.check(uses, self._session.explicit and self._session.pool, converting=self)
        async with self._turn:
            self.check()
            body = {"lockId": self._id, "mode": mode, "wait": wait}
            path, limit = f"/locks/{segment(self.name)}/convert", wait + self._session.link.time_limit(0)
            call = self._conversion = self._session.numbered(path, body, limit, wait)
            try:
                grant = await self._session.send(call)
            except BaseException as error:
                if needs_cancel(call, error):
                    self._lose("its conversion was interrupted")
                else:
                    self._adopt({})
                raise
            if self._lease is not None and grant["lockId"] != self._id:
                self._set_lease_end(lease_end(call, grant, self._lease))
            self._adopt(grant)
            self._uses = uses
        self.check()

    @cached_property
    def _turn(self) -> asyncio.Lock:
        return asyncio.Lock()

    def _adopt(self, grant: Json) -> None:
        """End the conversion, and take over its grant if it has one."""
        self._id, self.token = grant.get("lockId", self._id), grant.get("fencingToken", self.token)
        if self._conversion:
            self._session.forget(self._conversion)
            self._conversion = None

    def _tokens(self) -> Mapping[str, int]:
        return {} if self._conversion else {self.name: self.token}

    async def _give_back(self) -> None:
        if self._release_after:
            await self._release_after
        if self._conversion:
            with contextlib.suppress(Error):  # The release below reports the same error.
                self._adopt(await self._session.cancel(self._conversion))
        await self._session.change(f"/locks/{segment(self.name)}/release", {"lockId": self._id}, math.inf)

    async def _break(self) -> None:
        await _break_lock(self._session, self.name, self._id)


class LockSet(Guard):
    """Several locks that were acquired together. The set is lost if one of them is.

    Attributes:
        tokens: The fencing token of each lock, by name.
    """

    def __init__(self, session: LiveSession, names: Names, grants: Sequence[Json]) -> None:
        super().__init__(session, names)
        self.tokens: Mapping[str, int] = MappingProxyType({lock["lockName"]: lock["fencingToken"] for lock in grants})
        self._locks = [{"lockName": lock["lockName"], "lockId": lock["lockId"]} for lock in grants]

    def _tokens(self) -> Mapping[str, int]:
        return self.tokens

    async def _give_back(self) -> None:
        await self._session.change("/locks:release", {"locks": self._locks}, math.inf)

    async def _break(self) -> None:
        for lock in self._locks:
            await _break_lock(self._session, lock["lockName"], lock["lockId"])


class Leadership(Guard):
    """A won election. `release` resigns.

    Attributes:
        name: The name of the election.
        token: The fencing token, which is higher than that of every earlier leader.
    """

    def __init__(self, session: LiveSession, names: Names, name: str, grant: Json) -> None:
        super().__init__(session, names)
        self.name, self._path = name, f"/leader/{segment(name)}"
        self.token: int = grant["fencingToken"]
        self._id: str = grant["lockId"]

    @operation
    async def proclaim(self, value: str) -> None:
        """Publish another leader id, such as your address, without a new election."""
        self.check()
        await self._change(f"{self._path}/proclaim", {"lockId": self._id, "value": value})

    async def _verify(self) -> None:
        try:
            if (await self._session.send(Call("GET", self._path)))["lockId"] != self._id:
                self._ended()
        except Error as error:
            if error.code == "no-leader":
                self._ended()

    async def _give_back(self) -> None:
        await self._session.change(f"{self._path}/resign", {"lockId": self._id}, math.inf)


async def _break_lock(session: LiveSession, name: str, id: str) -> None:
    await session.send(Call("POST", f"/locks/{segment(name)}/break", {"lockId": id, "reason": "wardlock.testing.lose"}))


def lease_end(call: Call, grant: Json, lease: float) -> float:
    """Return the time until which a lease is certain to last (rule 1)."""
    waited: float = grant["waitedMs"] / 1000
    return call.first_sent + DRIFT * (waited + lease)


def needs_cancel(call: Call, error: BaseException) -> bool:
    """Return whether a call that has failed may have had an effect, or may still have one."""
    if isinstance(error, Error) and error.problem and not isinstance(error, Unavailable | OutcomeUnknown):
        # A conflict is the outcome of the request. Any other refusal may concern only its last attempt.
        return call.maybe_applied and error.problem.get("status") != 409
    return call.maybe_applied or not call.refused


async def verify(session: LiveSession, guards: Sequence[Guard]) -> None:
    """Find the guards whose grants have ended, as by `wardlock lock break`. A keep-alive does not reveal that."""
    checks = [(guard, name, token) for guard in guards for name, token in guard._tokens().items()]
    ended: set[tuple[str, int]] = set()

    async def check(chunk: Sequence[tuple[Guard, str, int]]) -> None:
        body: dict[str, Any] = {"checks": [{"name": name, "fencingToken": token} for _, name, token in chunk]}
        with contextlib.suppress(Error):  # A failed check proves nothing, and the next keep-alive repeats it.
            answer = await session.send(Call("POST", "/fence/check", body, harmless=True))
            ended.update(
                (result["name"], result["fencingToken"]) for result in answer["results"] if not result["valid"]
            )
        for guard in {guard for guard, name, token in chunk if (name, token) in ended}:
            # The guard may have been converted meanwhile, so its present tokens count.
            gone = [lock in ended for lock in guard._tokens().items()]
            if any(gone):
                guard._ended(entirely=all(gone))

    # A call takes 128 checks and 64 KiB. JSON needs up to six bytes for a character.
    size = min(128, 65_000 // (6 * max((len(name) for _, name, _ in checks), default=0) + 50))
    await asyncio.gather(
        *(check(checks[start : start + size]) for start in range(0, len(checks), size)),
        *(guard._verify() for guard in guards if isinstance(guard, Leadership)),
    )
