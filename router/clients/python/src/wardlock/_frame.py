"""The WebSocket frames of messages (RFC 6455, section 5.2).

The library takes a message in one piece, and copies it twice more. With large values, the allocator then returns that
memory to the system after each message, and the page faults cost more than all the rest. Here masking is the only copy
of a large message.

The library's parser takes a sixth of the time of a small call. So a message that has arrived whole bypasses it.
"""

import asyncio
import os
import struct

from websockets.frames import apply_mask  # type: ignore[attr-defined]

_FINAL_BINARY = b"\x82"
_MASKED = 0x80
WHOLE_MESSAGE = (0x81, 0x82)
"""The first byte of a text or binary message that has only one frame."""


def locate_payload(data: bytearray, start: int, end: int) -> tuple[int, int] | None:
    """Return where the payload of the frame at `start` begins and ends, or `None` if `end` cuts its header.

    A server masks no frame. The payload of one that does is taken as empty, so that the library sees the violation.
    """
    if end < start + 2:
        return None
    if (size := data[start + 1]) < 126:
        return start + 2, start + 2 + size
    if size & _MASKED:
        return start + 2, start + 2
    if end < (begin := start + (4 if size == 126 else 10)):
        return None
    return begin, begin + int.from_bytes(data[start + 2 : begin])


def write_frame(transport: asyncio.WriteTransport, pieces: list[bytes]) -> None:
    """Write the binary message that consists of `pieces`."""
    size, key = sum(map(len, pieces)), os.urandom(4)
    if size < 1 << 16:  # Joining costs less than a TLS record for each piece.
        length = bytes([_MASKED | size]) if size < 126 else struct.pack("!BH", _MASKED | 126, size)
        transport.write(_FINAL_BINARY + length + key + apply_mask(b"".join(pieces), key))
        return
    frame = [_FINAL_BINARY + struct.pack("!BQ", _MASKED | 127, size) + key]
    for piece in pieces:
        frame.append(apply_mask(piece, key))
        used = len(piece) % 4
        key = key[used:] + key[:used]
    transport.writelines(filter(None, frame))
