"""An open WebSocket, which works with callbacks.

The library's `send` and `recv` each need a task that is woken for every message, and `recv` copies the message.
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import Any, cast

from websockets.asyncio.client import ClientConnection
from websockets.frames import DATA_OPCODES, Frame
from websockets.protocol import Event, State

from ._frame import WHOLE_MESSAGE, locate_payload, write_frame
from ._loop import Loop

CLOSE_TIMEOUT = 0.2
READ_BYTES = 256 << 10


class Connection(ClientConnection, asyncio.BufferedProtocol):
    """A WebSocket that asks for the next message when it can write, and hands over each message as it arrives."""

    loop: Loop

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.address = self.host = ""
        self.received = 0
        """The number of bytes."""
        self.on_message: Callable[[bytes], object] = lambda _: None
        self.next_message: Callable[[], list[bytes]] = list
        """It returns the pieces of a message, or none if there is nothing to send."""
        self._buffer = bytearray(READ_BYTES)
        """Without it, asyncio maps and unmaps this much memory for each read."""
        self._view = memoryview(self._buffer)
        self._kept = 0
        """The bytes at the start of the buffer that are the beginning of a frame's header."""
        self._owed = 0
        """The bytes that the library still needs for its frame."""
        self._fragments: list[bytes] = []
        self._will_write = False

    def write_soon(self) -> None:
        """Write when the calls of this turn are ready, so that they share a message."""
        if not self._will_write:
            self._will_write = True
            self.loop.call_after_batch(self._write)

    def _write(self) -> None:
        self._will_write = False
        if self.protocol.state is not State.OPEN:  # The gateway should close the connection next.
            self.loop.call_later(CLOSE_TIMEOUT, self.transport.abort)
            return
        while not (self.paused or self.transport.is_closing()) and (message := self.next_message()):
            write_frame(self.transport, message)

    def resume_writing(self) -> None:
        super().resume_writing()
        self.write_soon()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._view[self._kept :] if self._kept else self._view

    def buffer_updated(self, nbytes: int) -> None:
        self.received += nbytes
        start, end = 0, self._kept + nbytes
        while start < end and (taken := self._take(start, end)) > start:
            start = taken
        self._kept = end - start
        if self._kept:
            self._buffer[: self._kept] = self._buffer[start:end]

    def _take(self, start: int, end: int) -> int:
        """Deliver the next message, or else give the library at most one frame. Return where the rest begins."""
        if (state := self.protocol.state) is not State.OPEN:
            # The frames begin after one of the lines of the response.
            stop = (state is State.CONNECTING and self._buffer.find(b"\n", start, end) + 1) or end
        elif self._owed:
            stop = min(start + self._owed, end)
            self._owed -= stop - start
        elif payload := locate_payload(self._buffer, start, end):
            begin, stop = payload
            if begin < stop <= end and self._buffer[start] in WHOLE_MESSAGE and not self._fragments:
                self.on_message(self._view[begin:stop].tobytes())
                return stop
            self._owed, stop = max(stop - end, 0), min(stop, end)
        else:
            return start
        self.data_received(cast(bytes, self._view[start:stop]))  # The library copies it at once.
        return stop

    def process_event(self, event: Event) -> None:
        if not (isinstance(event, Frame) and event.opcode in DATA_OPCODES):
            super().process_event(event)
            return
        data = event.data
        self._fragments.append(data.take_bytes() if isinstance(data, bytearray) else bytes(data))
        if event.fin:
            fragments, self._fragments = self._fragments, []
            self.on_message(b"".join(fragments))

    def connection_lost(self, exc: Exception | None) -> None:
        """Keep the alert with which TLS 1.3 rejects a client certificate. It arrives in place of the response."""
        super().connection_lost(exc)
        if self.protocol.handshake_exc and isinstance(exc, ssl.SSLError):
            self.protocol.handshake_exc = exc
