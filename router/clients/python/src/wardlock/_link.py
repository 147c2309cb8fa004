"""Calls over one WebSocket: batching, retries, and the move to another gateway (rules 4 and 5).

A call is encoded once, so each attempt is the same request. It is either ready to be sent, in flight, or pausing
before a retry. A broken connection makes the calls in flight ready again. So does a planned close, with which a
gateway asks the client to reconnect, and which counts as no failure.

A call with several answers has a `Receiver`. It stays in flight until its last answer, and each of its attempts
continues from what the receiver has kept.

A gateway limits the calls in flight on a socket. Plain reads and writes end soon, so they take turns. Waits can last
for ever, so those that do not fit use a further connection. Keep-alives, releases and cancels are never held back.
"""

import asyncio
import contextlib
import copy
import itertools
import logging
import math
import random
from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol
from urllib.parse import quote, unquote, urlencode

from websockets.exceptions import ConnectionClosed
from websockets.frames import CloseCode

from ._clock import now
from ._connect import Settings, open_socket
from ._errors import Error, Json, OutcomeUnknown, Unavailable, from_problem, malformed
from ._message import Encoded, encode_call, insert_values, join_calls, split_answers
from ._order import Order
from ._report import ClientEvent
from ._runner import Runner, resolve
from ._socket import CLOSE_TIMEOUT, Connection

GIVE_UP = 5.0
"""The time without service after which a call fails. The gateway, too, takes at most this long beyond a `wait`."""
FAILOVER_TIMEOUT = GIVE_UP / 2
"""The patience of a call that has only `GIVE_UP`, so that it outlasts a half-open connection."""
RESEND_LIMIT = 300.0
"""The time for which a change with a key is sent again: half of the time for which the cluster knows the key."""
MAX_CALLS = 1000
MAX_BYTES = (5 << 20) - 32 * MAX_CALLS
"""The limit of a message, less room for the ids."""
TIMER_DELAY = 0.1
"""Most calls are answered within this time, and so never need a timer."""
CALL_OVERHEAD = 4096
"""The bytes that a gateway counts for a call beside its text. It allows 64 MiB on a socket."""
MAX_PACED_BYTES = 4 << 20
MAX_OPEN_BYTES = 32 << 20
BACKLOG_BYTES = 32 << 10
"""If two polls read this much, more is probably waiting."""
WAIT_GRACE, TRY_TIMEOUT = 0.85, 4.85
"""An acquire returns within 1 s after its wait, and a try within 5 s. The rest is for the way back to the caller."""
RETRY_BURST, RETRY_INTERVAL = 10_000, 0.005
"""The budget of retries after "overloaded", which would otherwise multiply the load, and the time to earn one more."""
PING_INTERVAL = 4
"""Pings reveal a silent connection to a client that only watches, and so sends no keep-alives."""
MIN_SOCKET_AGE = 0.25
"""It tells a planned close from a gateway that closes each new socket without serving it."""
SILENCE = 25.0
"""The patience between two answers of one call. A gateway pauses for at most 20 s."""


def segment(name: str) -> str:
    """Encode a name for a path. The one name that is also a word of the API's paths gets an escape."""
    if not isinstance(name, str):
        raise TypeError(f"a name must be a string, not {name!r}")
    if not name:
        raise ValueError("a name must not be empty")
    return "%65lection" if name == "election" else quote(name, safe="")


def query(path: str, **parameters: Any) -> str:
    """Append the parameters that are not `None`. A list repeats its parameter."""
    given = {name: value for name, value in parameters.items() if value is not None}
    return f"{path}?{urlencode(given, doseq=True, quote_via=quote)}"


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
    """Whether it takes turns with other calls. Those of a session and those that wait do not."""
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
    error: Error | None = None
    """The reason for the latest retry."""
    id: int = -1
    encoded: Encoded = field(init=False)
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
        fields = {"method": self.method, "path": self.path, "body": self.body, "key": self.key}
        self.encoded = encode_call(fields, attaches=self.attaches)

    def next_attempt(self) -> Encoded:
        if self.receiver and (path := self.receiver.path()) != self.path:
            self.path = path
            self.encode()
        return self.encoded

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


class Link:
    """The connection of one client. It is used only in the I/O thread."""

    def __init__(self, runner: Runner, settings: Settings, timeout: float, connect_timeout: float) -> None:
        self.runner, self.settings = runner, settings
        self.timeout, self._connect_timeout = timeout, connect_timeout
        self._order = Order(settings.addresses, settings.in_order)
        self._ids = itertools.count()
        self._open: set[Call] = set()
        self._ready: deque[Call] = deque()
        self._in_flight: dict[int, Call] = {}
        self._abandoned: list[int] = []
        self._work = asyncio.Event()
        self._socket: Connection | None = None
        self._task: asyncio.Task[None] | None = None
        self._untimed: set[Call] = set()
        self._untimed_waits: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._open_bytes = self._paced_bytes = 0
        self._held_back: OrderedDict[Call, None] = OrderedDict()
        self._overflow: Link | None = None
        self._last_served = self._budget_full_at = -math.inf
        self._connect_error: str | None = None
        self._refusals = 0

    @property
    def connected(self) -> bool:
        return self._socket is not None

    @property
    def refusals(self) -> int:
        """The number of answers that have rejected the credential."""
        return self._refusals + (self._overflow.refusals if self._overflow else 0)

    def trouble(self) -> str:
        """Say why a call without an error of its own has no answer."""
        return self._connect_error or "no gateway has answered"

    def time_limit(self, wait: float) -> float:
        """Return the time for all of an acquire."""
        return wait + min(self.timeout, WAIT_GRACE if wait else TRY_TIMEOUT)

    async def send(self, call: Call) -> Json:
        """Return the body of the call's successful answer, or of its last one."""
        if not call.outlives_close:
            self.runner.check()
        if self._open_bytes > MAX_OPEN_BYTES and not (call.paced or call.limit == math.inf):
            self._overflow = self._overflow or Link(self.runner, self.settings, self.timeout, self._connect_timeout)
            return await self._overflow.send(call)
        call.encode()
        if call.encoded.size > MAX_BYTES:
            raise Error(f"{call}: the request has {call.encoded.size} bytes, which is too large", "too-large")
        start, size = now(), CALL_OVERHEAD + call.encoded.size
        call.answer = self.runner.loop.create_future()
        call.deadline = start + (self.timeout if call.limit is None else call.limit)
        call.give_up = start + GIVE_UP
        self._task = self._task or self.runner.spawn(self._stay_connected())
        self._open.add(call)
        self._untimed.add(call)
        self._timer = self._timer or self.runner.loop.call_later(TIMER_DELAY, self._set_timers)
        if call.paced:
            self._held_back[call] = None
            self._pace()
        else:
            self._open_bytes += size
            self._enqueue(call)
        try:
            return await call.answer
        finally:
            self._open.discard(call)
            self._untimed.discard(call)
            if call.timer:
                call.timer.cancel()
            if self._in_flight.pop(call.id, None):
                self._abandoned.append(call.id)
                self._wake()
            if not call.paced:
                self._open_bytes -= size
            elif call in self._held_back:
                del self._held_back[call]
            else:
                self._paced_bytes -= size
                self._pace()

    def limit_wait(self, wait: asyncio.Future[None]) -> None:
        """End a caller's wait after the usual time without service. Its call goes on."""
        self._untimed_waits.append(wait)
        self._timer = self._timer or self.runner.loop.call_later(TIMER_DELAY, self._set_timers)

    def fail(self, error: Error) -> None:
        """Fail the open calls that end with a close."""
        for call in self._open:
            if not call.outlives_close:
                call.fail(copy.copy(error))
        if self._overflow:
            self._overflow.fail(error)

    async def close(self) -> None:
        if self._socket:
            # The library's own timeout does not cover a gateway that has stopped reading.
            await asyncio.wait([self.runner.spawn(self._socket.close())], timeout=CLOSE_TIMEOUT)
        if self._overflow:
            await self._overflow.close()

    def _pace(self) -> None:
        while self._held_back and self._paced_bytes < MAX_PACED_BYTES:
            call, _ = self._held_back.popitem(last=False)
            self._paced_bytes += CALL_OVERHEAD + call.encoded.size
            call.give_up = max(call.give_up, self._last_served + GIVE_UP)
            self._enqueue(call)

    def _enqueue(self, call: Call) -> None:
        if call.urgent:
            self._ready.appendleft(call)
        else:
            self._ready.append(call)
        self._wake()

    def _wake(self) -> None:
        if self._socket:
            self._socket.write_soon()
        else:
            self._work.set()

    def _set_timers(self) -> None:
        calls, self._untimed, self._timer = self._untimed, set(), None
        for call in calls:
            self._enforce_limits(call)
        for wait in self._untimed_waits:
            if not wait.done():
                self.runner.loop.call_later(min(GIVE_UP, self.timeout) - TIMER_DELAY, resolve, wait)
        self._untimed_waits.clear()

    def _set_timer(self, call: Call, time: float) -> None:
        """Look at the call again when the first of its time limits can have passed."""
        if call.id not in self._in_flight:
            due = min(time + call.patience, math.inf if call.persistent else call.give_up)
        elif (due := call.overdue_at) <= time:
            due = time + GIVE_UP  # The connection is being judged.
        if call.timer:
            call.timer.cancel()
        call.timer = self.runner.loop.call_later(min(due, call.cutoff) - time, self._enforce_limits, call)

    def _enforce_limits(self, call: Call, has_read: bool = False) -> None:
        if call.answer.done():
            return
        time, id, silent_since = now(), call.id, call.silent_since
        in_flight = id in self._in_flight
        if in_flight and time >= call.overdue_at:
            if call.patience == FAILOVER_TIMEOUT and self._last_served > call.last_sent:
                call.patience = GIVE_UP + 1  # The connection works, so the cluster is slow.
            else:
                self._disconnect_if(lambda: id in self._in_flight and call.silent_since == silent_since)
        if call in self._held_back:
            call.give_up = max(call.give_up, self._last_served + GIVE_UP)
        if not self.connected:  # A process that is too busy to connect does not blame the gateway.
            call.give_up = max(call.give_up, self.runner.loop.last_stall + self._connect_timeout)
        if time < call.cutoff and (time < call.give_up or in_flight or call.persistent):
            self._set_timer(call, time)
        elif not has_read:
            self.runner.loop.after_reading(lambda: self._enforce_limits(call, has_read=True))
        else:
            if in_flight:
                call.unanswered()
            cause = str(self._connect_error or call.error or self.trouble()).removeprefix(f"{call}: ")
            if call.maybe_applied:
                call.fail(OutcomeUnknown(f"{call} may or may not have been applied: {cause}"))
            else:
                call.fail(Unavailable(f"{call}: {cause}"))

    def _disconnect_if(self, unanswered: Callable[[], bool]) -> None:
        """Read all that has arrived, and give the connection up if the answer is not among it."""
        if (socket := self._socket) is None:
            return
        received = socket.received

        def judge() -> None:
            if socket is self._socket and unanswered():
                if socket.received - received < BACKLOG_BYTES:
                    self._disconnect()
                else:
                    self._disconnect_if(unanswered)

        self.runner.loop.after_reading(judge)

    def _disconnect(self) -> None:
        if self._socket:
            self._socket.transport.abort()

    async def _stay_connected(self) -> None:
        failures, planned = 0, False
        while True:
            while not (self._open or planned):
                self._ready.clear()
                self._work.clear()
                await self._work.wait()
            started, timeout = now(), min(self._connect_timeout * 2 ** min(failures, 4), GIVE_UP)
            if connection := await self._connect(timeout, quiet=failures > 0):
                failures, planned = 0, await self._serve(*connection)
            else:
                failures, planned = failures + 1, False
            pause = random.uniform(0.01, 0.1) * min(failures + 1, 5)
            if planned:  # Only a socket that has just opened leaves a pause, in case a gateway closes each one at once.
                await asyncio.sleep(started + pause - now())
            elif failures or now() < started + 1:
                await asyncio.sleep(pause)

    async def _connect(self, timeout: float, *, quiet: bool) -> tuple[Connection, str] | None:
        """Try each address once, and return the first connection with its address."""
        errors: list[Error] = []
        for address in self._order.addresses():
            try:
                return await open_socket(self.settings, address, timeout, self._order), address
            except Error as error:
                self.runner.log(logging.DEBUG if quiet else logging.INFO, "%s", error)
                self.runner.emit(ClientEvent("retry", code=error.code))
                errors.append(error)
                self._connect_error = "; ".join(map(str, errors))
        if not any(isinstance(error, Unavailable) for error in errors):
            for call in self._open:
                if not call.persistent:
                    call.fail(copy.copy(errors[0]))
        return None

    async def _serve(self, socket: Connection, address: str) -> bool:
        """Use a connection until it ends. Return whether the gateway has closed it as planned."""
        self._socket, self._connect_error = socket, None
        opened, planned = now(), False
        self.runner.emit(ClientEvent("connected", address=address))
        socket.on_message, socket.next_message = partial(self._read, address), self._next_message
        socket.write_soon()
        pinger = self.runner.spawn(self._ping(socket))
        try:
            await socket.wait_closed()
            if not self.runner.closed:
                closed = socket.protocol.close_exc
                goes_away = closed.rcvd is not None and closed.rcvd.code == CloseCode.GOING_AWAY
                planned = goes_away and (self._last_served >= opened or now() >= opened + MIN_SOCKET_AGE)
                level = logging.DEBUG if planned else logging.INFO
                self.runner.log(level, "the connection to %s has ended: %s", address, closed)
        finally:
            pinger.cancel()
            self._disconnect()
            self._socket = None
            self._send_again(None if planned else Unavailable(f"the connection to {address} has ended"))
        if planned or self._last_served >= opened:
            self._order.forget_failures()
        if not planned:
            self._order.record_failure(address, socket.host)
        return planned

    def _read(self, address: str, message: bytes) -> None:
        try:
            for answer, attached in split_answers(message):
                if call := self._in_flight.get(answer["id"]):
                    if not answer.get("more"):
                        del self._in_flight[call.id]
                    try:
                        self._answered(call, answer, attached)
                    except Exception as error:
                        call.fail(malformed(call, error))
        except Exception as error:
            self.runner.log(logging.ERROR, "%s has sent a malformed message", address, error=error)
            self._disconnect()

    def _send_again(self, error: Error | None) -> None:
        """Make the calls in flight ready for the next connection. A planned close has no `error`."""
        unanswered, self._in_flight = self._in_flight.values(), {}
        for call in unanswered:
            call.interrupted()
            call.unanswered()
            if call.error is None:
                call.give_up = now() + GIVE_UP
            call.error = call.error or error
            self._set_timer(call, now())
        if error and unanswered and not self.runner.closed:
            self.runner.emit(ClientEvent("retry", code=error.code))
        self._ready = deque(sorted([*unanswered, *self._ready], key=lambda call: not call.urgent))
        self._abandoned.clear()

    async def _ping(self, socket: Connection) -> None:
        with contextlib.suppress(ConnectionClosed):
            await asyncio.sleep(PING_INTERVAL)
            while True:
                if (quiet := now() - self._last_served) < PING_INTERVAL:
                    await asyncio.sleep(PING_INTERVAL - quiet)
                else:
                    await self._expect_pong(socket)

    async def _expect_pong(self, socket: Connection) -> None:
        received = socket.received
        await socket.ping()
        await asyncio.sleep(PING_INTERVAL)
        if socket.received == received:
            self._disconnect_if(lambda: socket.received == received)

    def _next_message(self) -> list[bytes]:
        """Put all that is ready into one message, up to the gateway's limits."""
        items = [b'{"id":%d,"abandon":true}' % id for id in self._abandoned[:MAX_CALLS]]
        del self._abandoned[:MAX_CALLS]
        values: list[bytes] = []
        room, time = MAX_BYTES, now()
        while self._ready and len(items) < MAX_CALLS and self._ready[0].next_attempt().size <= room:
            call = self._ready.popleft()
            if call.may_outlive_key(time):
                call.fail(OutcomeUnknown(f"{call} may or may not have been applied, and it is too late to ask"))
            if not call.answer.done():
                call.id, call.last_sent, call.first_sent = next(self._ids), time, min(call.first_sent, time)
                call.silent_since = time
                self._in_flight[call.id] = call
                items.append(b'{"id":%d,%b' % (call.id, call.encoded.fields))
                values += call.encoded.values
                room -= call.encoded.size
        return join_calls(items, values) if items else []

    def _answered(self, call: Call, answer: Json, attached: memoryview) -> None:
        status, body = answer["status"], answer.get("body") or {}
        if call.answer.done():
            return
        if status < 500:
            self._last_served = now()
        if status < 400:
            if call.attaches:
                insert_values(body, attached)
            self._succeeded(call, body, more=bool(answer.get("more")))
            return
        call.interrupted()
        error = from_problem(status, body, str(call))
        code = error.code
        if status == 504:
            call.unanswered()
            error = Unavailable(f"{call}: the cluster has not answered in time")
        if status == 401:
            self._refusals += 1
            # The next connection has a freshly read token.
            self._disconnect()
            retry = call.persistent or call.error is None or call.error.code != error.code
        elif error.code in ("disk-full", "over-quota"):
            retry = call.persistent
        elif code == "overloaded":
            retry = call.persistent or self._take_retry(now())
        else:
            retry = status in (503, 504)
        if retry:
            call.error = error
            pause = (answer.get("retryAfterMs") or 0) / 1000 or random.uniform(0.01, 0.1)
            self.runner.loop.call_later(pause, self._enqueue, call)
            self._set_timer(call, now())
            self.runner.emit(ClientEvent("retry", code=code))
        else:
            call.fail(error)

    def _succeeded(self, call: Call, body: Json, *, more: bool) -> None:
        if more and not call.receiver:
            call.fail(Error(f"{call} has several answers: use `watch`, `snapshot` or a cache", "invalid"))
        elif call.receiver and call.receiver.receive(call, body) and more:
            is_first, call.flowing, call.silent_since = not call.flowing, True, now()
            if is_first:
                self._set_timer(call, call.silent_since)
        else:
            call.answer.set_result(body)

    def _take_retry(self, time: float) -> bool:
        used = max(self._budget_full_at - time, 0) + RETRY_INTERVAL
        if has_room := used <= RETRY_BURST * RETRY_INTERVAL:
            self._budget_full_at = time + used
        return has_room
