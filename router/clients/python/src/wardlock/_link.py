"""Calls over one WebSocket: batching, retries, and the move to another gateway (rules 4 and 5).

A call is encoded once, so each attempt is the same request. It is either ready to be sent, in flight, or pausing
before a retry. A broken connection makes the calls in flight ready again. So does a planned close, with which a
gateway asks the client to reconnect, and which counts as no failure.

A call with several answers has a `Receiver`. It stays in flight until its last answer, and each of its attempts
continues from what the receiver has kept.

A gateway can also ask the client to move. The client then keeps its connection until it has a second one that works.

A gateway limits the calls in flight on a socket. Plain calls and acquires each pass a `Window`, and before that the
application's operations pass a `Gate`. Waits can last for ever, so those that do not fit use a further connection.
Keep-alives, releases and cancels are never held back.
"""

import asyncio
import copy
import itertools
import logging
import math
import random
from collections import OrderedDict
from contextvars import copy_context
from functools import partial

from websockets.frames import CloseCode

from ._call import CALL_OVERHEAD, FAILOVER_TIMEOUT, GIVE_UP, Call
from ._clock import now
from ._dialer import Dialer
from ._errors import Error, Json, OutcomeUnknown, Unavailable, from_problem, malformed
from ._gate import Gate, Ticket
from ._message import insert_values, join_calls, split_answers
from ._report import ClientEvent
from ._runner import Runner, resolve
from ._settings import Settings
from ._socket import CLOSE_TIMEOUT, Connection
from ._window import Window
from ._work import caller

MAX_CALLS = 1000
MAX_BYTES = (5 << 20) - 64 * MAX_CALLS
"""The limit of a message, less room for the ids and the timeouts."""
TIMER_DELAY = 0.1
"""Most calls are answered within this time, and so never need a timer."""
MAX_PACED_BYTES = 4 << 20
MAX_PLAIN_CALLS, MAX_ACQUIRES = 512, 256
"""The places of the two gates. A busy process gets this many answers in about a tenth of a second."""
MAX_ACQUIRE_BYTES = MAX_ACQUIRES * (CALL_OVERHEAD + 512)
MAX_OPEN_BYTES = 32 << 20
WAIT_GRACE, TRY_TIMEOUT = 0.85, 4.85
"""An acquire returns within 1 s after its wait, and a try within 5 s. The rest is for the way back to the caller."""
MIN_WAIT = 0.1
"""A shorter wait is meant for the lock's queue, and says nothing about the caller's deadline."""
RETRY_BURST, RETRY_INTERVAL = 10_000, 0.005
"""The budget of retries after "overloaded", which would otherwise multiply the load, and the time to earn one more."""
MIN_SOCKET_AGE = 0.25
"""It tells a planned close from a gateway that closes each new socket without serving it."""
SPARE_TIMEOUT = 10.0
"""The time for which a second connection waits for the gateway to close the first."""
REPORT_DELAY, MAX_REPORTED = 0.5, 1_000_000
"""The time for which failed acquires are collected before a gateway hears of them, and their limit for one report."""


class Link:
    """The connection of one client. It is used only in the I/O thread, unless a method says otherwise."""

    def __init__(self, runner: Runner, settings: Settings, timeout: float, connect_timeout: float) -> None:
        self.runner, self.settings = runner, settings
        self.timeout, self._dialer = timeout, Dialer(runner, settings, connect_timeout)
        self._ids = itertools.count(1)
        self._open: set[Call] = set()
        self._ready: OrderedDict[Call, None] = OrderedDict()
        self._in_flight: dict[int, Call] = {}
        self._notices: list[bytes] = []
        """The items for the present connection that get no answer."""
        self._work = asyncio.Event()
        self._socket: Connection | None = None
        self._spare: Connection | None = None
        self._task: asyncio.Task[None] | None = None
        self._moving: asyncio.Task[None] | None = None
        self._untimed: set[Call] = set()
        self._untimed_waits: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._open_bytes = 0
        self._plain_calls = Window(MAX_PACED_BYTES, self._admit)
        self.acquires = Window(MAX_ACQUIRE_BYTES, self._admit)
        self._plain_gate = Gate(runner, self._plain_calls, MAX_PLAIN_CALLS)
        self._acquire_gate = Gate(runner, self.acquires, MAX_ACQUIRES, self._report_dropped)
        self._overflow: Link | None = None
        self._last_served = self._budget_full_at = self._leave_at = -math.inf
        self._refusals = self._unreported = 0
        self._will_report = False

    @property
    def connected(self) -> bool:
        return self._socket is not None

    @property
    def refusals(self) -> int:
        """The number of answers that have rejected the credential."""
        return self._refusals + (self._overflow.refusals if self._overflow else 0)

    def trouble(self) -> str:
        """Say why a call without an error of its own has no answer."""
        return "; ".join(map(str, self._dialer.errors)) or "no gateway has answered"

    def time_limit(self, wait: float) -> float:
        """Return the time for all of an acquire."""
        return wait + min(self.timeout, WAIT_GRACE if wait else TRY_TIMEOUT)

    def plain_ticket(self, label: str) -> Ticket:
        """Return the ticket for an operation that makes plain calls. Any thread may call this."""
        return self._plain_gate.issue(label, self.timeout, self.timeout)

    def acquire_ticket(self, label: str, wait: float) -> Ticket:
        """Return the ticket for an acquire. Any thread may call this."""
        limit = self.time_limit(wait)
        return self._acquire_gate.issue(label, limit, max(wait, MIN_WAIT) if wait else limit)

    async def send(self, call: Call) -> Json:
        """Return the body of the call's successful answer, or of its last one."""
        if not call.outlives_close:
            self.runner.check()
        if self._open_bytes > MAX_OPEN_BYTES and not (call.paced or call.limit == math.inf):
            self._overflow = self._overflow or Link(self.runner, self.settings, self.timeout, self._dialer.timeout)
            return await self._overflow.send(call)
        call.encode()
        if call.encoded.size > MAX_BYTES:
            raise Error(f"{call}: the request has {call.encoded.size} bytes, which is too large", "too-large")
        ticket = caller.get().ticket
        start = call.created = now() - (ticket.delay if ticket and ticket.gate is self._plain_gate else 0)
        call.answer = asyncio.Future(loop=self.runner.loop)
        call.deadline = start + (self.timeout if call.limit is None else call.limit)
        call.give_up, call.weight = start + GIVE_UP, CALL_OVERHEAD + call.encoded.size
        self._task = self._task or self.runner.spawn(self._stay_connected())
        self._open.add(call)
        self._untimed.add(call)
        self._timer = self._timer or self.runner.loop.call_later(TIMER_DELAY, self._set_timers)
        window: Window | None = self._plain_calls
        if not call.paced:
            self._open_bytes += call.weight
            window = None if call.wait is None else self.acquires
        if window:
            window.enter(call)
        else:
            self._enqueue(call)
        try:
            return await call.answer
        finally:
            self._open.discard(call)
            self._untimed.discard(call)
            self._ready.pop(call, None)
            if call.timer:
                call.timer.cancel()
            if self._in_flight.pop(call.id, None):
                late = b',"late":true' if call.is_late_acquire() else b""
                self._notify(b'{"id":%d,"abandon":true%s}' % (call.id, late))
                call.counted = True
            if not call.paced:
                self._open_bytes -= call.weight
            if window:
                window.leave(call)

    def count_failure(self) -> None:
        """Have a gateway count a failed acquire that none has seen, for the dashboards. Any thread may call this."""
        self._unreported += 1
        if not self._will_report:
            self._will_report = True
            self.runner.post(lambda: self.runner.loop.call_later(REPORT_DELAY, self._report_failures))

    def limit_wait(self, wait: asyncio.Future[None]) -> None:
        """End a caller's wait after the usual time without service. Its call goes on."""
        self._untimed_waits.append(wait)
        self._timer = self._timer or self.runner.loop.call_later(TIMER_DELAY, self._set_timers)

    def fail(self, error: Error) -> None:
        """Fail the open calls that end with a close."""
        self._plain_gate.flush()
        self._acquire_gate.flush()
        for call in self._open:
            if not call.outlives_close:
                call.fail(copy.copy(error))
        if self._overflow:
            self._overflow.fail(error)

    async def close(self) -> None:
        if self._moving:
            self._moving.cancel()
        self._drop_spare()
        if self._socket:
            self._report_failures()
            # The library's own timeout does not cover a gateway that has stopped reading.
            await asyncio.wait([self.runner.spawn(self._socket.close())], timeout=CLOSE_TIMEOUT)
        if self._overflow:
            await self._overflow.close()

    def _postpone_give_up(self, call: Call) -> None:
        """Keep the time in a window's queue from counting as time without service."""
        # The waits ahead of a wait get no answer while their locks are held, so their silence says nothing.
        served = now() if call.wait and self.connected else self._last_served
        call.give_up = max(call.give_up, served + GIVE_UP)

    def _admit(self, call: Call) -> None:
        self._postpone_give_up(call)
        self._enqueue(call)

    def _enqueue(self, call: Call) -> None:
        if call.answer.done():
            return
        self._ready[call] = None
        if call.urgent:
            self._ready.move_to_end(call, last=False)
        if self._socket:
            self._socket.write_soon()
        else:
            self._work.set()

    def _notify(self, notice: bytes) -> None:
        if self._socket:
            self._notices.append(notice)
            self._socket.write_soon()

    def _report_dropped(self, label: str, duration: float) -> None:
        self.count_failure()
        if self.runner.hook:
            self.runner.emit(ClientEvent("waited", label, duration=duration), copy_context())

    def _report_failures(self) -> None:
        self._will_report = False
        if self._socket and self._unreported:
            count, self._unreported = self._unreported, 0
            self._notify(b'{"id":%d,"failed":%d}' % (next(self._ids), min(count, MAX_REPORTED)))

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
            elif self._socket:
                self._dialer.abort_if(self._socket, lambda: id in self._in_flight and call.silent_since == silent_since)
        if call in self._plain_calls or call in self.acquires:
            self._postpone_give_up(call)
        if not self.connected:  # A process that is too busy to connect does not blame the gateway.
            call.give_up = max(call.give_up, self.runner.loop.last_stall + self._dialer.timeout)
        if time < call.cutoff and (time < call.give_up or in_flight or call.persistent):
            self._set_timer(call, time)
        elif not has_read:
            self.runner.loop.after_reading(lambda: self._enforce_limits(call, has_read=True))
        else:
            if in_flight:
                call.unanswered()
            cause = str(call.error if call.error and not self._dialer.errors else self.trouble())
            cause = cause.removeprefix(f"{call}: ")
            if call.maybe_applied:
                call.fail(OutcomeUnknown(f"{call} may or may not have been applied: {cause}"))
            else:
                call.fail(Unavailable(f"{call}: {cause}"))

    def _disconnect(self) -> None:
        if self._socket:
            self._socket.transport.abort()

    async def _stay_connected(self) -> None:
        failures, planned = 0, False
        while True:
            while not (self._open or planned or self._spare):
                self._work.clear()
                await self._work.wait()
            started = now()
            if socket := await self._connect(failures):
                failures, planned = 0, await self._serve(socket)
            else:
                failures, planned = failures + 1, False
            if self._spare:
                continue
            pause = random.uniform(0.01, 0.1) * min(failures + 1, 5)
            if planned:  # Only a socket that has just opened leaves a pause, in case a gateway closes each one at once.
                await asyncio.sleep(started + pause - now())
            elif failures or now() < started + 1:
                await asyncio.sleep(pause)

    async def _connect(self, failures: int) -> Connection | None:
        spare, self._spare = self._spare, None
        if spare and not spare.transport.is_closing():
            return spare
        socket, errors = await self._dialer.connect(failures), self._dialer.errors
        if not (socket or any(isinstance(error, Unavailable) for error in errors)):
            for call in self._open:
                if not call.persistent:
                    call.fail(copy.copy(errors[0]))
        return socket

    async def _serve(self, socket: Connection) -> bool:
        """Use a connection until it ends. Return whether the gateway has closed it as planned."""
        self._socket, self._dialer.errors = socket, []
        address, opened, planned = socket.address, now(), False
        self._plain_calls.connected_at = self.acquires.connected_at = opened
        self._leave_at = opened + GIVE_UP
        self.runner.emit(ClientEvent("connected", address=address))
        socket.on_message, socket.next_message = partial(self._read, address), self._next_message
        socket.write_soon()
        self._report_failures()
        pinger = self.runner.spawn(self._dialer.ping(socket, lambda: now() - self._last_served))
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
            if self._moving:
                self._moving.cancel()
            self._disconnect()
            self._socket = self._moving = None
            self._plain_calls.connected_at = self.acquires.connected_at = math.inf
            self._send_again(None if planned else Unavailable(f"the connection to {address} has ended"))
        if planned or self._last_served >= opened:
            self._dialer.order.forget_failures()
        if not planned:
            self._dialer.order.record_failure(address, socket.host)
        return planned

    def _leave(self, socket: Connection) -> None:
        """Leave a gateway that has just refused a call, if a spare is ready. Otherwise look for one."""
        if self._spare and not self._spare.transport.is_closing():
            self._disconnect()  # That call is not in flight now, so its outcome stays known.
        elif not self._moving and now() >= self._leave_at:
            self._leave_at = now() + GIVE_UP  # The trouble may be the whole cluster's.
            self._dialer.order.record_failure(socket.address, socket.host)
            self._moving = self.runner.spawn(self._move(drains=False))

    async def _move(self, *, drains: bool) -> None:
        """Open a second connection, which takes over when the first ends. If that fails, nothing changes."""
        if spare := await self._dialer.open_spare():
            self._spare = spare
            if drains:
                self._notify(b'{"id":%d,"drain":true}' % next(self._ids))
            await asyncio.sleep(SPARE_TIMEOUT)
            self._drop_spare()
        self._moving = None

    def _drop_spare(self) -> None:
        if self._spare:
            self._spare.transport.abort()
            self._spare = None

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
                elif answer.get("move") and not self._moving:
                    self._moving = self.runner.spawn(self._move(drains=True))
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
        self._ready = OrderedDict.fromkeys(sorted([*unanswered, *self._ready], key=lambda call: not call.urgent))
        self._notices.clear()

    def _next_message(self) -> list[bytes]:
        """Put all that is ready into one message, up to the gateway's limits."""
        if not (self._ready or self._notices):
            return []
        items = self._notices[:MAX_CALLS]
        del self._notices[:MAX_CALLS]
        values: list[bytes] = []
        room, time = MAX_BYTES, now()
        while self._ready and len(items) < MAX_CALLS:
            call = next(iter(self._ready))
            if (encoded := call.next_attempt(time)).size > room and items:
                break
            del self._ready[call]
            if call.maybe_applied and call.may_outlive_key(time):
                call.fail(OutcomeUnknown(f"{call} may or may not have been applied, and it is too late to ask"))
            if not call.answer.done():
                items.append(call.begin_attempt(next(self._ids), time))
                self._in_flight[call.id] = call
                values += encoded.values
                room -= encoded.size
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
        code, pause = error.code, (answer.get("retryAfterMs") or 0) / 1000 or random.uniform(0.01, 0.1)
        call.counted = call.counted or status >= 500
        call.refused = status in (401, 503)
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
            is_too_late = call.is_too_late(now() + pause - call.first_sent)
            retry = call.persistent or (not is_too_late and self._take_retry(now()))
        else:
            retry = status in (503, 504)
            if status == 503 and self._socket:
                self._leave(self._socket)
        if retry:
            call.error = error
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
