"""The frames that the client makes and splits itself."""

import asyncio
import io
import random
from unittest.mock import Mock

import pytest
from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.protocol import Protocol, Side, State
from websockets.server import ServerProtocol
from websockets.uri import parse_uri

from wardlock._frame import write_frame
from wardlock._socket import Connection


@pytest.mark.parametrize("size", [21, 125, 126, 65_535, 65_536])
def test_a_server_reads_the_pieces_as_one_message(size: int) -> None:
    pieces = [random.randbytes(length) for length in (1, 0, 2, 3, 4, 5, 6, size - 21)]
    transport, server = io.BytesIO(), Protocol(Side.SERVER)
    write_frame(transport, pieces)
    server.receive_data(transport.getvalue())
    assert server.events_received() == [Frame(Opcode.BINARY, b"".join(pieces))]


async def read(frames: bytes, step: int) -> tuple[list[bytes], State]:
    """Give a new connection the response and the frames, `step` bytes at a time. Return its messages and its state."""
    connection, messages = Connection(ClientProtocol(parse_uri("ws://gateway"))), []
    connection.connection_made(Mock())
    connection.on_message = messages.append
    stream = io.BytesIO(ServerProtocol().accept(connection.protocol.connect()).serialize() + frames)
    while count := stream.readinto(connection.get_buffer(-1)[:step]):
        connection.buffer_updated(count)
    return messages, connection.state


def serialize(*frames: Frame) -> bytes:
    return b"".join(frame.serialize(mask=False) for frame in frames)


@pytest.mark.parametrize("step", [1, 2, 3, 7, 131, 1000, 1 << 20])
def test_messages_arrive_whole_however_the_stream_is_cut(step: int) -> None:
    messages = [random.randbytes(size) for size in (1, 125, 0, 126, 65_536, 5)]
    whole = [Frame(Opcode.BINARY, message) for message in messages]
    parts = Frame(Opcode.TEXT, b"a", fin=False), Frame(Opcode.PING, b"?"), Frame(Opcode.CONT, b"b")
    assert asyncio.run(read(serialize(*whole, *parts, *whole), step)) == ([*messages, b"ab", *messages], State.OPEN)


@pytest.mark.parametrize(
    "wrong",
    [
        Frame(Opcode.TEXT, b"masked").serialize(mask=True),
        serialize(Frame(Opcode.TEXT, b"unfinished", fin=False)),
        serialize(Frame(Opcode.CLOSE, b"")),
        b"\x82\x7f" + (1 << 40).to_bytes(8),
    ],
    ids=["masked", "unfinished", "closed", "too large"],
)
def test_no_message_arrives_after_a_violation_or_a_close(wrong: bytes) -> None:
    assert asyncio.run(read(wrong + serialize(Frame(Opcode.TEXT, b"later")), 1000)) == ([], State.CLOSING)
