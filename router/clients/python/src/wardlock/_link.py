"""Calls over one WebSocket: batching, retries, and the move to another gateway (rules 4 and 5).

A call is encoded once, so each attempt is the same request. It is either ready to be sent, in flight, or pausing
before a retry. A broken connection makes the calls in flight ready again.
"""

import asyncio
import copy
import itertools
import json
import math
import random
from collections import deque
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, unquote, urlencode

from websockets.asyncio.client import ClientConnection
from websockets.exceptions import ConnectionClosed

from ._clock import now
from ._connect import Settings, open_socket
from ._errors import Error, Json, OutcomeUnknown, Unavailable, from_problem
from ._runner import Runner, log

GIVE_UP = 5.0
"""The time without service after which a call fails. The gateway, too, takes at most this long beyond a `wait`."""
MAX_CALLS = 1000
MAX_BYTES = (5 << 20) - 32 * MAX_CALLS
"""The limit of a message, less room for the ids."""
TICK = 0.1

_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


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
    owner: object = None

    first_sent: float = math.inf
    last_sent: float = math.inf
    maybe_applied: bool = False
    error: Error | None = None
    """The reason for the latest retry."""
    id: int = -1
    encoded: bytes = b""
    deadline: float = math.inf
    give_up: float = math.inf
    answer: asyncio.Future[Json] = field(init=False)

    def __str__(self) -> str:
        return f"{self.method} {unquote(self.path.partition('?')[0])}"

    @property
    def persistent(self) -> bool:
        return self.maybe_applied or self.limit == math.inf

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
        self._addresses = itertools.cycle(settings.addresses)
        self._ids = itertools.count()
        self._open: set[Call] = set()
        self._ready: deque[Call] = deque()
        self._in_flight: dict[int, Call] = {}
        self._abandoned: list[int] = []
        self._work = asyncio.Event()
        self._socket: ClientConnection | None = None
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def send(self, call: Call, *, closing: bool = False) -> Json:
        """Return the body of the call's successful answer. Only `closing` calls are accepted after close."""
        if not closing:
            self.runner.check()
        item = {"method": call.method, "path": call.path, "body": call.body, "key": call.key}
        call.encoded = _encode({name: value for name, value in item.items() if value is not None}).encode()[1:]
        if len(call.encoded) > MAX_BYTES:
            raise Error(f"{call}: the request has {len(call.encoded)} bytes, which is too large", "too-large")
        loop, start = asyncio.get_running_loop(), now()
        call.answer = loop.create_future()
        call.deadline = start + (self.timeout if call.limit is None else call.limit)
        call.give_up = start + GIVE_UP
        self._task = self._task or self.runner.spawn(self._stay_connected())
        self._timer = self._timer or loop.call_later(TICK, self._tick)
        self._open.add(call)
        self._enqueue(call)
        try:
            return await call.answer
        finally:
            self._open.discard(call)
            if self._in_flight.pop(call.id, None):
                self._abandoned.append(call.id)
                self._work.set()

    def fail(self, error: Error, owner: object = None) -> None:
        """Fail the open calls of `owner`, or all of them."""
        for call in self._open:
            if owner is None or call.owner is owner:
                call.fail(copy.copy(error))

    async def close(self) -> None:
        if self._socket:
            await self._socket.close()

    def _enqueue(self, call: Call) -> None:
        self._ready.append(call)
        self._work.set()

    def _tick(self) -> None:
        """Enforce the time limits of all calls. One timer costs less than a timer for each call."""
        time = now()
        for call in self._open:
            in_flight = call.id in self._in_flight
            if time >= call.deadline or (time >= call.give_up and not in_flight and not call.persistent):
                if in_flight:
                    call.unanswered()
                cause = str(call.error or "no gateway has answered").removeprefix(f"{call}: ")
                if call.maybe_applied:
                    call.fail(OutcomeUnknown(f"{call} may or may not have been applied: {cause}"))
                else:
                    call.fail(Unavailable(f"{call}: {cause}"))
            if in_flight and time >= call.last_sent + call.patience:
                self._disconnect()
        self._timer = asyncio.get_running_loop().call_later(TICK, self._tick) if self._open else None

    def _disconnect(self) -> None:
        if self._socket:
            self._socket.transport.abort()

    async def _stay_connected(self) -> None:
        failures = 0
        while True:
            while not self._open:
                self._ready.clear()
                self._work.clear()
                await self._work.wait()
            started = now()
            if await self._connect(min(self._connect_timeout * 2 ** min(failures, 4), GIVE_UP), quiet=failures > 0):
                failures = 0
            else:
                failures += 1
            if failures or now() < started + 1:
                await asyncio.sleep(random.uniform(0.01, 0.1) * min(failures + 1, 5))

    async def _connect(self, timeout: float, *, quiet: bool) -> bool:
        """Try each address once, and use the first connection until it breaks. Return whether there was one."""
        errors: list[Error] = []
        for address in itertools.islice(self._addresses, len(self.settings.addresses)):
            try:
                socket = await open_socket(self.settings, address, timeout)
            except Error as error:
                (log.debug if quiet else log.info)("%s", error)
                errors.append(error)
                for call in self._open:
                    call.error = Unavailable("; ".join(map(str, errors)))
            else:
                await self._serve(socket, address)
                return True
        if not any(isinstance(error, Unavailable) for error in errors):
            for call in self._open:
                if not call.persistent:
                    call.fail(copy.copy(errors[0]))
        return False

    async def _serve(self, socket: ClientConnection, address: str) -> None:
        self._socket = socket
        writer = self.runner.spawn(self._write(socket))
        try:
            while True:
                for answer in json.loads(await socket.recv()):
                    if call := self._in_flight.get(answer["id"]):
                        self._answered(call, answer)
                        del self._in_flight[call.id]
        except ConnectionClosed as closed:
            if not self.runner.closed:
                log.info("the connection to %s has ended: %s", address, closed)
        except (ValueError, TypeError, LookupError, AttributeError):
            log.exception("%s has sent a malformed message", address)
        finally:
            writer.cancel()
            self._disconnect()
            self._socket = None
            for call in self._in_flight.values():
                call.unanswered()
                if call.error is None:
                    call.give_up = now() + GIVE_UP
                call.error = call.error or Unavailable(f"the connection to {address} has ended")
            self._ready.extendleft(reversed(self._in_flight.values()))
            self._in_flight.clear()
            self._abandoned.clear()

    async def _write(self, socket: ClientConnection) -> None:
        while True:
            if message := self._next_message():
                try:
                    await socket.send(message, text=True)
                except ConnectionClosed:
                    return
            else:
                self._work.clear()
                await self._work.wait()

    def _next_message(self) -> bytes:
        """Put all that is ready into one message, up to the gateway's limits."""
        items = [b'{"id":%d,"abandon":true}' % id for id in self._abandoned[:MAX_CALLS]]
        del self._abandoned[:MAX_CALLS]
        room, time = MAX_BYTES, now()
        while self._ready and len(items) < MAX_CALLS and len(self._ready[0].encoded) <= room:
            call = self._ready.popleft()
            if not call.answer.done():
                call.id, call.last_sent, call.first_sent = next(self._ids), time, min(call.first_sent, time)
                self._in_flight[call.id] = call
                items.append(b'{"id":%d,%b' % (call.id, call.encoded))
                room -= len(call.encoded)
        return b"[%b]" % b",".join(items) if items else b""

    def _answered(self, call: Call, answer: Json) -> None:
        status, body = answer["status"], answer.get("body") or {}
        if call.answer.done():
            return
        if status < 400:
            call.answer.set_result(body)
            return
        error = from_problem(status, body, str(call))
        if status == 504:
            call.unanswered()
            error = Unavailable(f"{call}: the cluster has not answered in time")
        if status == 401:
            # The next connection has a freshly read token.
            self._disconnect()
            retry = call.persistent or call.error is None or call.error.code != error.code
        elif error.code in ("disk-full", "over-quota"):
            retry = call.persistent
        else:
            retry = status in (503, 504)
        if retry:
            call.error = error
            pause = (answer.get("retryAfterMs") or 0) / 1000 or random.uniform(0.01, 0.1)
            asyncio.get_running_loop().call_later(pause, self._enqueue, call)
        else:
            call.fail(error)
