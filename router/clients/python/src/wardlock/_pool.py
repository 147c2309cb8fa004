"""The pool that hands out sessions (rule 7), and the local queues in front of it.

At most `MAX_UNANSWERED` acquires of a name are at the cluster, and the others queue here. Only the cluster knows
whether those wait or are merely in flight, so nothing is refused on a guess: one try may always pass them, and a wait
that ends in the local queue becomes a try. The refusal of a try also answers the equal tries queued behind it.

A local queue is ordered by priority. A wait whose priority exceeds all that are at the cluster is sent at once.
"""

import asyncio
import bisect
import copy
import itertools
import math
from collections import OrderedDict
from dataclasses import dataclass, field
from operator import attrgetter

from ._call import STALL, Call
from ._clock import now
from ._errors import Closed, Error, Json, LockLost, NotAcquired, Unavailable
from ._guard import Names, Root, describe
from ._link import Link
from ._runner import resolve
from ._session import LiveSession
from ._work import caller

MAX_UNANSWERED = 16
MAX_STARTS = 64
"""The limit for the jobs between their claims and their functions.

So a burst queues in the process, where it cannot time out, and a process that is killed takes few jobs with it.
"""

_number = attrgetter("number")


@dataclass(eq=False, slots=True)
class Claim:
    """An acquire on its way through the pool."""

    names: Names
    terms: object
    """What decides, beside the names, whether it can be granted."""
    is_try: bool
    end: float
    """The end of its wait."""
    deadline: float
    """The time at which it returns, even without an answer."""
    priority: int = 0
    number: int = 0
    """Its place in the order of arrivals, and later in that of admissions."""
    session: LiveSession | None = None
    call: Call | None = None
    error: Error | None = None
    queue: OrderedDict[Claim, None] | None = None
    woken: asyncio.Future[None] | None = None

    def wait(self) -> float:
        return 0 if self.is_try else max(self.end - now(), 0.001)

    def leave_queue(self) -> None:
        if self.queue is not None:
            del self.queue[self]
            self.queue = None

    def wake(self, error: Error | None = None) -> None:
        self.error = error
        self.leave_queue()
        if self.woken:
            resolve(self.woken)


@dataclass(slots=True)
class _Usage:
    """The state of a name that is in use."""

    sessions: int = 0
    unanswered: set[Claim] = field(default_factory=set)
    queues: dict[tuple[bool, int], OrderedDict[Claim, None]] = field(default_factory=dict)
    """One for the tries and one for the waits of each priority."""
    leaving_since: float = math.inf
    """The time since which a cancel, or a release in an explicit session, has been waiting for the cluster."""
    searched: int = -1
    """Sessions up to this number are not searched again. They are in `spare` once they have freed the name."""
    spare: dict[LiveSession, None] = field(default_factory=dict)

    def queued(self) -> list[Claim]:
        return [claim for queue in self.queues.values() for claim in queue]

    def has_unanswered_try(self) -> bool:
        return any(claim.is_try for claim in self.unanswered)


class Pool:
    """The sessions of a client. An explicit session is a pool of one that is neither replaced nor closed when idle."""

    def __init__(self, link: Link, request: Json, *, explicit: bool = False) -> None:
        self.link, self.request, self.explicit = link, request, explicit
        self.ttl: float = request["ttl"]
        self.sessions: set[LiveSession] = set()
        self.ended: Error | None = None
        self.warned_at = -math.inf
        """A pause of the process is logged once, not for each session."""
        self.starts = asyncio.Semaphore(MAX_STARTS)
        self._numbers = itertools.count()
        self._usage: dict[str, _Usage] = {}
        self._available: list[LiveSession] = []
        """The sessions that are not in `_full`, oldest first, so that the youngest become idle."""
        self._full: set[LiveSession] = set()

    async def reserve(self, claim: Claim) -> LiveSession:
        """Reserve the names in an open session. The caller must pass them to `free`, and after a grant to `settle`."""
        if self.ended:
            raise copy.copy(self.ended)
        claim.number = next(self._numbers)
        self._admit(claim)
        try:
            while not (claim.error or (claim.session and claim.session.id)):
                await self._wait(claim)
            if claim.error:
                raise copy.copy(claim.error)
        except BaseException:
            claim.leave_queue()
            if claim.session:
                self.free(claim.session, claim.names)
            raise
        assert claim.session
        return claim.session

    def settle(self, session: LiveSession, names: Names) -> None:
        """Record that an acquire is granted, which makes room for the next."""
        self._count_answer(session, names)
        self._serve(names)

    def opened(self, session: LiveSession) -> None:
        """Let the acquires go on that have waited for a session to open."""
        for claim in session.claims.values():
            claim.wake()
        if self.explicit:
            self._serve(frozenset(session.names))

    def mark_leaving(self, names: Names) -> None:
        """Record that the names are about to be freed, which only an outage can delay."""
        for name in names:
            if usage := self._usage.get(name):
                usage.leaving_since = min(usage.leaving_since, now())

    def waits_for_holder(self, claim: Claim) -> bool:
        """Return whether a claim that has no session is queued because its lock is busy, and not for an outage."""
        usages = [usage for name in claim.names if (usage := self._usage.get(name))]
        is_stalled = any(now() > usage.leaving_since + STALL for usage in usages)
        return not (claim.session or claim.is_try or is_stalled) and self.link.connected

    def share_refusal(self, refused: Claim, error: NotAcquired) -> None:
        """Refuse the equal tries that were already queued when `refused` was sent."""
        for name in refused.names:
            if usage := self._usage.get(name):
                for claim in list(usage.queues.get((True, refused.priority), ())):
                    if claim.number < refused.number and (claim.names, claim.terms) == (refused.names, refused.terms):
                        claim.wake(error)

    def free(self, session: LiveSession, names: Names) -> None:
        if session not in self.sessions:
            return
        self._count_answer(session, names)
        session.names -= names
        session.last_used = now()
        if session in self._full and session.has_room():
            self._full.remove(session)
            bisect.insort(self._available, session, key=_number)
        for name in names:
            usage = self._usage[name]
            usage.sessions -= 1
            usage.leaving_since = math.inf
            usage.spare[session] = None
        self._serve(names)

    def remove(self, session: LiveSession, error: Error) -> None:
        """Forget a lost session. `error` is for the acquires that wait for it to open."""
        if session not in self.sessions:
            return
        if self.explicit and session.id and not self.ended:
            self.ended = LockLost("the session is lost: open a new one")
        # If no session can be opened, the queues must not find that out in groups of 16.
        hopeless = self.ended or not (session.id or any(other.id for other in self.sessions))
        for name in session.names if hopeless else ():
            for claim in self._usage[name].queued():
                claim.wake(self.ended or error)
        for claim in list(session.claims.values()):
            claim.wake(error)
            self._count_answer(session, claim.names)
        self.free(session, frozenset(session.names))
        self.sessions.remove(session)
        if session in self._full:
            self._full.remove(session)
        else:
            del self._available[bisect.bisect_left(self._available, session.number, key=_number)]

    def waits_for_caller(self) -> bool:
        """Return whether closing would wait for a function that cannot go on until the caller does."""
        guards = (guard for session in self.sessions for guard in session.work())
        return any(map(caller.get().holds_up, guards))

    def close(self, reason: str) -> list[LiveSession]:
        """End all acquires, mark all guards lost, and return the sessions (rule 9)."""
        self.ended = Closed(reason)
        for usage in self._usage.values():
            for claim in usage.queued():
                claim.wake(self.ended)
        sessions = list(self.sessions)
        for session in sessions:
            session.close(reason)
        return sessions

    async def _wait(self, claim: Claim) -> None:
        """Wait until the claim is woken, or until its next time limit."""
        waiting = claim.queue is not None and not claim.is_try
        left = (claim.end if waiting else claim.deadline) - now()
        if left > 0:
            if claim.queue is not None and (ticket := caller.get().ticket):
                ticket.gate.leave(ticket, is_typical=False)  # The waiters of one name must not hold up other names.
            claim.woken = asyncio.get_running_loop().create_future()
            await asyncio.wait([claim.woken], timeout=None if left == math.inf else left)
        elif waiting:
            claim.leave_queue()
            claim.is_try, claim.number = True, next(self._numbers)
            self._admit(claim)
        elif claim.queue is not None and any(self._refuses(self._usage.get(name), claim) for name in claim.names):
            claim.wake(_held(claim))
        else:
            raise Unavailable(f"cannot ask for {describe(claim.names)}: {self.link.trouble()}")

    def _refuses(self, usage: _Usage | None, claim: Claim) -> bool:
        """Return whether a try fails without a call, because another task of its explicit session holds or waits."""
        if not (self.explicit and claim.is_try and usage and usage.sessions) or usage.leaving_since < math.inf:
            return False
        is_open = self.link.connected and any(session.id for session in self.sessions)
        return not usage.unanswered or (is_open and not usage.has_unanswered_try())

    def _blocks(self, usage: _Usage, claim: Claim) -> bool:
        if self.explicit:
            return usage.sessions > 0 and not self._refuses(usage, claim)
        if len(usage.unanswered) < MAX_UNANSWERED:
            return False
        if claim.is_try:
            return usage.has_unanswered_try()
        return any(other.priority >= claim.priority and not other.is_try for other in usage.unanswered)

    def _admit(self, claim: Claim) -> None:
        """Give the claim a session, or queue it at the first name that is in its way."""
        for name in claim.names:
            # A root has no queue, or the waiters of one name would hold up those of all others.
            if (usage := self._usage.get(name)) is None or isinstance(name, Root):
                continue
            if self._refuses(usage, claim):
                claim.wake(_held(claim))
                return
            if self._blocks(usage, claim):
                claim.queue = usage.queues.setdefault((claim.is_try, claim.priority), OrderedDict())
                claim.queue[claim] = None
                return
        session = claim.session = self._find(claim.names)
        session.names |= claim.names
        session.claims[claim.names] = claim
        claim.number = next(self._numbers)
        for name in claim.names:
            usage = self._usage.get(name) or self._usage.setdefault(name, _Usage())
            usage.sessions += 1
            usage.unanswered.add(claim)
        if claim.woken:
            claim.wake()

    def _find(self, names: Names) -> LiveSession:
        if self.explicit and self._available:
            return self._available[0]
        scarce = [name for name in names if len(names) == 1 or isinstance(name, Root)]
        usage = self._usage.get(scarce[0]) if scarce else None
        while usage and usage.spare:
            session, _ = usage.spare.popitem()
            if session.has_room() and names.isdisjoint(session.names):
                return session
        index = bisect.bisect(self._available, usage.searched, key=_number) if usage else 0
        while index < len(self._available):
            if not (session := self._available[index]).has_room():
                self._full.add(self._available.pop(index))
            elif names.isdisjoint(session.names):
                break
            else:
                index += 1
        else:
            self.sessions.add(session := LiveSession(self, next(self._numbers)))
            self._available.append(session)
        if usage:
            usage.searched = session.number
        return session

    def _count_answer(self, session: LiveSession, names: Names) -> None:
        if claim := session.claims.pop(names, None):
            for name in names:
                usage = self._usage[name]
                usage.unanswered.remove(claim)
                usage.leaving_since = math.inf

    def _serve(self, names: Names) -> None:
        for name in names:
            usage = self._usage[name]
            while usage.queues:
                heads = [next(iter(queue)) for queue in usage.queues.values() if queue]
                if not (ready := [claim for claim in heads if not self._blocks(usage, claim)]):
                    break
                claim = min(ready, key=lambda each: (-each.priority, each.number))
                claim.leave_queue()
                self._admit(claim)
            if not usage.sessions:
                del self._usage[name]


def _held(claim: Claim) -> NotAcquired:
    return NotAcquired(f"other tasks of this process hold or wait for {describe(claim.names)} (held)")
