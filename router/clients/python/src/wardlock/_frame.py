"""The WebSocket frame of an outgoing message (RFC 6455, section 5.2).

The library takes a message in one piece, and copies it twice more. With large values, the allocator then returns that
memory to the system after each message, and the page faults cost more than all the rest. Here masking is the only copy
of a large message.
"""

import asyncio
import os
import struct

from websockets.frames import apply_mask  # type: ignore[attr-defined]

_FINAL_BINARY = b"\x82"
_MASKED = 0x80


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
