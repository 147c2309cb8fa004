"""A call: its request, its retry policy, and the state of its attempts (rule 5)."""

import asyncio
import math
import os
from dataclasses import dataclass, field
from typing import Any, Protocol
from urllib.parse import quote, unquote, urlencode

from ._clock import now
from ._errors import Error, Json, OutcomeUnknown
from ._message import Encoded, encode_call

GIVE_UP = 5.0
"""The time without service after which a call fails. The gateway, too, takes at most this long beyond a `wait`."""
FAILOVER_TIMEOUT = GIVE_UP / 2
"""The patience of a call that has only `GIVE_UP`, so that it outlasts a half-open connection."""
RESEND_LIMIT = 300.0
"""The time for which a change with a key is sent again: half of the time for which the cluster knows the key."""
SILENCE = 25.0
"""The patience between two answers of one call. A gateway pauses for at most 20 s."""
CALL_OVERHEAD = 4096
"""The bytes that a gateway counts for a call beside its text. It allows 64 MiB on a socket."""
STALL = 0.1
"""The time after which a call that is not answered points to an outage."""
MIN_TIMEOUT = 0.1
"""The shortest `timeout` that a gateway accepts."""
LATE_START = 0.02
"""The delay from which an acquire that is still unsent gets a shorter `wait`."""

_ESCAPES = [quote(chr(code), safe="") for code in range(128)]


def new_key() -> str:
    """Return an idempotency key."""
    return os.urandom(16).hex()


def segment(name: str) -> str:
    """Encode a name for a path. The one name that is also a word of the API's paths gets an escape."""
    if not isinstance(name, str):
        raise TypeError(f"a name must be a string, not {name!r}")
    if not name:
        raise ValueError("a name must not be empty")
    if name == "election":
        return "%65lection"
    return _escape(name)


def query(path: str, **parameters: Any) -> str:
    """Append the parameters that are not `None`. A list repeats its parameter."""
    pairs = []
    for name, value in parameters.items():
        if isinstance(value, str):
            pairs.append(f"{name}={_escape(value)}")
        elif isinstance(value, int):
            pairs.append(f"{name}={value}")
        elif value is not None:
            pairs.append(urlencode({name: value}, doseq=True, quote_via=quote))
    return f"{path}?{'&'.join(filter(None, pairs))}"


def _escape(text: str) -> str:
    return text.translate(_ESCAPES) if text.isascii() else quote(text, safe="")


class Receiver(Protocol):
    """The consumer of a call with several answers. The socket's reader calls it, so it never waits."""

    def path(self) -> str:
        """Return the path for the next attempt."""

    def receive(self, call: Call, body: Json) -> bool:
        """Take a successful answer, also the last one. Return false to give up the call."""


@dataclass(eq=False, slots=True)
class Call:
    """A request, its retry policy, and the state of its attempts."""

    method: str
    path: str
    body: Json | None = None
    key: str | None = None
    limit: float | None = None
    """The time for all attempts. By default it is the client's timeout; infinity retries until there is an answer."""
    patience: float = GIVE_UP + 1
    """The time after which an unanswered attempt means that the connection is dead."""
    harmless: bool = False
    """Whether nobody needs to know if an unanswered attempt was applied. That holds for every `GET`."""
    paced: bool = True
    """Whether it takes turns with the plain calls. Those of a session and those that stay open do not."""
    wait: float | None = None
    """That of an acquire, which takes turns with the other acquires."""
    urgent: bool = False
    """Whether it is sent before the calls that are ready."""
    outlives_close: bool = False
    """Whether it keeps a session alive or finishes earlier work, and so goes on after a close."""
    attaches: bool = False
    """Whether the values in its body and in its answers are `bytes`."""
    receiver: Receiver | None = None

    first_sent: float = math.inf
    last_sent: float = math.inf
    silent_since: float = math.inf
    """The time at which the latest attempt was sent, or had its latest answer."""
    flowing: bool = False
    """Whether the latest attempt has had an answer, and gets further ones."""
    maybe_applied: bool = False
    refused: bool = True
    """Whether the latest attempt, if there is one, is known to have had no effect."""
    counted: bool = False
    """Whether a gateway has seen it fail, or has seen its caller give up."""
    error: Error | None = None
    """The reason for the latest retry."""
    id: int = -1
    encoded: Encoded = field(init=False)
    weight: int = 0
    """The bytes that a gateway counts for it."""
    created: float = math.inf
    deadline: float = math.inf
    give_up: float = math.inf
    answer: asyncio.Future[Json] = field(init=False)
    timer: asyncio.TimerHandle | None = None

    def __str__(self) -> str:
        return f"{self.method} {unquote(self.path.partition('?')[0])}"

    @property
    def persistent(self) -> bool:
        return self.maybe_applied or self.limit == math.inf

    @property
    def cutoff(self) -> float:
        """The deadline, which does not interrupt answers that keep coming."""
        return math.inf if self.flowing else self.deadline

    @property
    def overdue_at(self) -> float:
        return self.silent_since + (SILENCE if self.flowing else self.patience)

    def complete_at(self, body: Json) -> float:
        """Return the time up to which an answer confirms that no change is missing."""
        after = body.get("completeAfterMs")
        return -math.inf if after is None else min(now(), self.last_sent + after / 1000)

    def encode(self) -> None:
        self.encoded = encode_call(self.method, self.path, self.body, self.key, attaches=self.attaches)

    def next_attempt(self, time: float) -> Encoded:
        if self.receiver and (path := self.receiver.path()) != self.path:
            self.path = path
            self.encode()
        elif self.wait and self.body and self.first_sent == math.inf and time > self.created + LATE_START:
            # The cluster's answer must come before the deadline, or a busy lock would look like an outage.
            self.body["wait"] = max(round(self.created + self.wait - time, 3), 0.001)
            self.encode()
        return self.encoded

    def begin_attempt(self, id: int, time: float) -> bytes:
        """Return the call's item of a message. With a `timeout`, the cluster refuses what it cannot do in time."""
        self.id, self.refused = id, False
        self.first_sent, self.last_sent, self.silent_since = min(self.first_sent, time), time, time
        if (left := self.deadline - time) >= GIVE_UP or self.method == "GET":
            return b'{"id":%d,%b' % (id, self.encoded.fields)
        timeout = 0.9 * left if self.wait is None or not self.body else left - self.body["wait"]
        return b'{"id":%d,"timeout":%.3f,%b' % (id, max(timeout, MIN_TIMEOUT), self.encoded.fields)

    def is_late_acquire(self) -> bool:
        """Return whether it is an acquire that has failed if it is given up now, and no gateway has counted that."""
        return self.wait is not None and not self.counted and now() >= self.created + STALL

    def is_too_late(self, delay: float) -> bool:
        """Whether overload has cost it so much of its time that sending it would probably be in vain."""
        return not self.persistent and delay > (self.deadline - self.created) / 2

    def interrupted(self) -> None:
        """Note the end of an attempt. If that has had answers, the time without service begins only now."""
        if self.flowing:
            self.flowing, self.error, self.give_up = False, None, now() + GIVE_UP

    def may_outlive_key(self, time: float) -> bool:
        """Whether the cluster may no longer recognize a retry. The upkeep of a registration goes on regardless."""
        is_late = time >= self.first_sent + RESEND_LIMIT
        return is_late and self.maybe_applied and self.key is not None and self.limit != math.inf

    def unanswered(self) -> None:
        self.maybe_applied = not self.harmless and self.method != "GET"
        # The cluster does not recognize the retry of a break, which could hit the next holder.
        if self.method == "POST" and self.path.endswith("/break"):
            self.fail(OutcomeUnknown(f"{self} may or may not have been applied: look at the lock"))

    def fail(self, error: Error) -> None:
        if not self.answer.done():
            self.answer.set_exception(error)
