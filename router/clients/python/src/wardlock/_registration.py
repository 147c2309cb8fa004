"""Registrations, which outlast their sessions.

Unlike a lock, an instance excludes nobody, so it can be registered again. The guard moves to a new session for that.
A keep-alive does not reveal that an instance was replaced or removed, so the guard reads it every few seconds.

# Invariants
1. Only a registration's first write takes its id from another owner, so two owners never take it in turns.
2. A client's writes of one id take turns, so its `owner` is the registration that the cluster has.
"""

import asyncio
import contextlib
import logging
import math
import random
from dataclasses import dataclass, field
from typing import Literal, get_args

from ._call import Call, new_key
from ._clock import now
from ._errors import Error, Json, LockLost, Unavailable
from ._functions import MAX_BACKOFF, MIN_BACKOFF, WARNING_INTERVAL
from ._grants import needs_cancel
from ._guard import GONE, Guard, Names
from ._operation import operation
from ._order import entropy
from ._pool import Claim, Pool
from ._removal import Token, was_removed, watch_token
from ._session import LiveSession
from ._types import Health

CHECK_INTERVAL = 4.0
"""The longest time between two reads of the instance. A shorter TTL takes its place."""


@dataclass(eq=False)
class InstanceId:
    """What a client's registrations of one service and id share."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    owner: Registration | None = None
    sessions: set[LiveSession] = field(default_factory=set)
    """Those in which the cluster may have the instance from this client."""


class Registration(Guard):
    """A service instance that stays registered, through any outage, until `release` deregisters it.

    While it is not listed, its `state` is `jeopardy`: during an outage, after a hang, or while another client has its
    id. It is `lost` only when it has ended for good: it is released, an operator has removed it, the client has
    registered the id again or is closed, the cluster denies access, or its explicit session is lost.
    """

    def __init__(
        self, pool: Pool, session: LiveSession, names: Names, service: str, id: str, path: str, instance: Json
    ) -> None:
        super().__init__(session, names)
        self._pool, self._path, self._instance = pool, path, {**instance, "sessionId": session.id}
        self._service, self._instance_id = service, id
        self._id = self._runner.instances.setdefault(path, InstanceId())
        self._unanswered: list[Call] = []
        self._listing: Literal["listed", "unlisted", "replaced"] = "unlisted"
        self._revision = 0
        self._token: Token | None = None
        """It is from before the latest moment at which the instance was listed, at `_revision`."""
        self._outlasts_session = False
        self._stale = False
        """Whether the cluster may lack the latest health."""
        self._may_read = True
        """A client may have the right to register without the right to read."""
        self._next_check = math.inf
        self._keeper: asyncio.Task[None] | None = None

    @property
    def _listed(self) -> bool:
        return self._listing == "listed"

    @operation
    async def set_health(self, health: Health) -> None:
        """Report the instance's health. All but `critical` count as healthy.

        An outage does not lose it: the client sends the latest health as soon as it can, also after `Unavailable` or
        `OutcomeUnknown`. While the instance waits to be registered again, this returns at once.
        """
        self.check()
        # The cluster's refusal could come too late for the caller, and would keep the instance from coming back.
        if health not in get_args(Health):
            raise Error(f"health must be passing, warning or critical, not {health!r} (invalid-field)", "invalid-field")
        self._instance["health"], self._stale = health, True
        try:
            if self._listed:
                await self._update()
        except LockLost:
            self.check()
        finally:
            if self._stale:
                self._start_keeper()

    async def _open(self, deadline: float) -> None:
        """Register the instance for the first time. If that fails, nothing is left behind."""
        self._session.guards.add(self)
        try:
            await self._take_turn(deadline)
            try:
                await self._write(deadline)
            finally:
                self._id.turn.release()
        except BaseException:
            self._discard()
            raise
        self._outlasts_session = not self._session.explicit and self in self._session.guards
        self._plan_check()

    async def _take_turn(self, deadline: float) -> None:
        turn = self._id.turn.acquire()
        try:
            await (turn if deadline == math.inf else asyncio.wait_for(turn, deadline - now()))
        except TimeoutError:
            raise Unavailable(f"cannot register {self._describe()}: {self._session.link.trouble()}") from None

    async def _update(self) -> None:
        """Check the instance, and send it if the cluster lacks it or its latest health."""
        async with self._id.turn:
            session = self._session
            await self._look()
            self.check()
            if session is not self._session:
                raise LockLost(f"the call was given up: {session.loss()}")
            if self._listing == "unlisted" or (self._listed and self._stale):
                await self._write(math.inf)

    async def _look(self) -> None:
        """Find out what has become of the instance."""
        session, link = self._session, self._session.link
        if not self._may_read:
            return
        token = watch_token(link, self._service) if self._listed and not self._stale else None
        try:
            # The token comes first, so that no removal falls between the two reads.
            has_token = token is not None and await asyncio.shield(token) is not None
            instance = await session.send(Call("GET", self._path))
        except Error as error:
            if error.code == "no-such-instance":
                await self._explain_absence()
            elif error.code == "access-denied":
                self._may_read, self._listing = False, "listed" if self._listed else "unlisted"
            else:
                raise
            return
        if self._listed and instance["sessionId"] == session.id:
            self._revision, self._token = instance["revision"], token if has_token else self._token
        elif instance["sessionId"] in {each.id for each in self._id.sessions}:
            self._unlist("an earlier write has replaced it")
        else:
            if self._listing != "replaced":
                self._warn("%s waits until its id is free: another client has registered the id")
            self._listing = "replaced"
            self._notify()

    async def _explain_absence(self) -> None:
        link, token = self._session.link, self._token
        if self._listed and token and await was_removed(link, self._service, self._instance_id, self._revision, token):
            self._end("an operator has removed it")
        else:
            self._unlist("it is no longer listed")

    def _unlist(self, reason: str) -> None:
        if self._listed:
            self._warn("%s is being registered again: %s", reason)
        self._listing = "unlisted"
        self._notify()

    async def _write(self, deadline: float) -> None:
        """Send the instance with its latest health. The caller has the id's turn."""
        self.check()
        session, was_stale, self._stale = self._session, self._stale, False
        if self._may_read and not self._listed:
            self._token = watch_token(session.link, self._service)
        self._id.sessions.add(session)
        limit = None if deadline == math.inf else deadline - now()
        call = Call("PUT", self._path, self._instance.copy(), key=new_key(), limit=limit)
        (unanswered := self._unanswered).append(call)
        try:
            self._revision = (await session.send(call))["revision"]
        except BaseException as error:
            self._stale = self._stale or was_stale
            if not needs_cancel(call, error):
                unanswered.remove(call)
            raise
        unanswered.remove(call)
        self._id.sessions = {session}
        if not self.lost:
            self._take_id()
            self._listing = "unlisted" if session.loss() else "listed"

    def _take_id(self) -> None:
        if (earlier := self._id.owner) and earlier is not self:
            earlier._end("a later registration has replaced it")
        self._id.owner = self

    def _plan_check(self) -> None:
        self._next_check = now() + random.uniform(0.5, 1) * min(self._session.ttl, CHECK_INTERVAL)

    def _tick(self, time: float) -> None:
        super()._tick(time)
        if time >= self._next_check and self._may_read:
            self._start_keeper()

    def _start_keeper(self) -> None:
        if not self.lost and (self._keeper is None or self._keeper.done()):
            self._keeper = self._runner.spawn(self._keep())

    async def _keep(self) -> None:
        """Check the instance, and go on until the cluster has it as it should be, or has that of another client."""
        backoff, warned_at = MIN_BACKOFF, now()
        while not self.lost:
            was_listed = self._listed
            try:
                if self not in self._session.guards:
                    await self._move_to_new_session()
                await self._update()
            except Exception as error:
                if isinstance(error, Error) and error.code == "access-denied":
                    self._end(f"the cluster refuses it: {error}")
                elif now() - warned_at >= WARNING_INTERVAL:
                    warned_at = now()
                    self._warn("cannot register %s, and keeps trying: %s", str(error))
            if self._listed and not was_listed:
                self._warn("%s is registered again")
            if self._listing == "replaced" or (self._listed and not self._stale):
                break
            await asyncio.sleep(entropy.uniform(0.5, 1) * backoff)
            backoff = min(2 * backoff, MAX_BACKOFF)
        self._plan_check()

    async def _move_to_new_session(self) -> None:
        session = await self._pool.reserve(Claim(self._names, None, False, math.inf, math.inf))
        self._pool.settle(session, self._names)
        session.guards.add(self)
        lost, self._session = self._session, session
        if self in lost.working:
            lost.working.discard(self)
            session.working.add(self)
        self._instance["sessionId"], self._unanswered = session.id, []

    def _session_loss(self) -> str | None:
        return None if self._outlasts_session else super()._session_loss()

    def _jeopardy(self) -> float:
        return super()._jeopardy() if self._listed else -math.inf

    def _lose_session(self, reason: str) -> None:
        if not self._outlasts_session or self.lost:
            self._lose(reason)
            return
        self._unlist(reason)
        self._start_keeper()

    def _needs_lost_session(self) -> bool:
        """The lost session keeps the instance listed until a new one has it."""
        return self._listing == "unlisted" and not self.lost

    def _close(self, reason: str) -> None:
        self._lose(reason)
        self._discard()

    def _end(self, reason: str) -> None:
        """End the registration for good, where nothing is left that it could remove."""
        if not self.lost:
            self._warn("%s is lost: %s", reason)
            self._lose(reason)
            self._ended()

    def _lose(self, reason: str) -> None:
        super()._lose(reason)
        if self._id.owner is self:
            self._id.owner = None
        if self._keeper:
            self._keeper.cancel()

    def _discard(self) -> asyncio.Task[bool] | None:
        is_first = not self._released
        release = super()._discard()
        is_simple = self._listed and self._id.sessions == {self._session} and not self._session.loss()
        if is_first and not is_simple and not self._runner.closed:
            self._runner.spawn(self._clean_up(release))
        return release

    async def _clean_up(self, release: asyncio.Task[bool] | None) -> None:
        if release:
            await asyncio.wait([release])
        if self._id.owner and not self._listed:
            self._id.owner._start_keeper()  # A first write that has failed may still have replaced its instance.
        await self._remove_from_lost_sessions()

    async def _remove_from_lost_sessions(self) -> None:
        """After an outage, the cluster lists the instance of a lost session until that has expired there, too."""
        for session in [each for each in self._id.sessions if each.loss()]:
            with contextlib.suppress(Error):
                await session.link.send(self._removal(session))

    async def _give_back(self) -> None:
        # A registration cannot be cancelled, and a late one would undo the deletion. So each is completed first,
        # unless that would replace the instance of a successor.
        for call in self._unanswered.copy():
            if await self._has_successor():
                break
            with contextlib.suppress(Error):
                await self._session.send(Call("PUT", call.path, call.body, key=call.key, limit=math.inf))
        try:
            await self._session.send(self._removal(self._session))
        except Error as error:
            if error.code not in GONE:  # A successor has the id, or nobody has.
                raise

    async def _break(self) -> None:
        # The loss comes first, or the instance could be registered again meanwhile.
        self._lose("the cluster has ended it")
        try:
            await self._give_back()
        except Error as error:
            if error.code not in (*GONE, LockLost.code):
                raise
        await self._remove_from_lost_sessions()

    async def _has_successor(self) -> bool:
        with contextlib.suppress(Error):
            instance = await self._session.send(Call("GET", self._path, limit=math.inf))
            return instance["sessionId"] not in {self._session.id, *(s.id for s in self._id.sessions if s.loss())}
        return False

    def _removal(self, session: LiveSession) -> Call:
        return Call("DELETE", f"{self._path}?sessionId={session.id}", key=new_key(), limit=math.inf)

    def _warn(self, message: str, *args: object) -> None:
        self._runner.log(logging.WARNING, message, self._describe(), *args)
