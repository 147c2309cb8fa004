"""Opens the connections of a link, and finds out whether they work (rule 4)."""

import asyncio
import contextlib
import logging
from collections.abc import Callable

from websockets.exceptions import ConnectionClosed

from ._call import GIVE_UP
from ._connect import open_socket
from ._errors import Error
from ._message import split_answers
from ._order import Order
from ._report import ClientEvent
from ._runner import Runner
from ._settings import Settings
from ._socket import Connection

BACKLOG_BYTES = 32 << 10
"""If two polls read this much, more is probably waiting."""
PING_INTERVAL = 4
"""Pings reveal a silent connection to a client that only watches, and so sends no keep-alives."""


class Dialer:
    """Knows the gateways, and which of them have failed. It is used only in the I/O thread."""

    def __init__(self, runner: Runner, settings: Settings, timeout: float) -> None:
        self._runner, self._settings, self.timeout = runner, settings, timeout
        self.order = Order(settings.addresses, settings.in_order)
        self.errors: list[Error] = []
        """Those of the latest attempt to connect, unless it has succeeded."""

    async def connect(self, failures: int) -> Connection | None:
        """Try each address once, and return the first connection. `failures` counts the rounds that had none."""
        errors: list[Error] = []
        timeout = min(self.timeout * 2 ** min(failures, 4), GIVE_UP)
        for address in self.order.addresses():
            try:
                return await open_socket(self._settings, address, timeout, self.order)
            except Error as error:
                self._runner.log(logging.DEBUG if failures else logging.INFO, "%s", error)
                self._runner.emit(ClientEvent("retry", code=error.code))
                errors.append(error)
                self.errors = errors
        return None

    async def open_spare(self) -> Connection | None:
        """Return a further connection to a gateway that can serve. A failure harms nothing, so it leaves no trace."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(GIVE_UP):
                for address in self.order.addresses():
                    with contextlib.suppress(Error):
                        socket = await open_socket(self._settings, address, self.timeout, self.order)
                        return await _if_ready(socket)
        return None

    def abort_if(self, socket: Connection, unanswered: Callable[[], bool]) -> None:
        """Read all that has arrived, and give the connection up if the answer is not among it."""
        received = socket.received

        def judge() -> None:
            if not socket.transport.is_closing() and unanswered():
                if socket.received - received < BACKLOG_BYTES:
                    socket.transport.abort()
                else:
                    self.abort_if(socket, unanswered)

        self._runner.loop.after_reading(judge)

    async def ping(self, socket: Connection, quiet_time: Callable[[], float]) -> None:
        """Check the connection whenever it has served nothing for a while."""
        with contextlib.suppress(ConnectionClosed):
            await asyncio.sleep(PING_INTERVAL)
            while True:
                if (quiet := quiet_time()) < PING_INTERVAL:
                    await asyncio.sleep(PING_INTERVAL - quiet)
                else:
                    await self._expect_pong(socket)

    async def _expect_pong(self, socket: Connection) -> None:
        received = socket.received
        await socket.ping()
        await asyncio.sleep(PING_INTERVAL)
        if socket.received == received:
            self.abort_if(socket, lambda: socket.received == received)


async def _if_ready(socket: Connection) -> Connection | None:
    """Return the connection if its gateway reaches the cluster, and otherwise close it."""
    status: asyncio.Future[object] = socket.loop.create_future()

    def read(message: bytes) -> None:
        for answer, _ in split_answers(message):
            if answer["id"] == 0 and not status.done():
                status.set_result(answer["status"])

    unsent = [[b'[{"id":0,"method":"GET","path":"/readyz"}]']]
    socket.on_message, socket.next_message = read, lambda: unsent.pop() if unsent else []
    socket.write_soon()
    is_ready = False
    try:
        is_ready = await status == 200
    finally:
        if not is_ready:
            socket.transport.abort()
    return socket if is_ready else None
