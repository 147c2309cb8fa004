"""The frames that the client makes itself."""

import io
import random

import pytest
from websockets.frames import Frame, Opcode
from websockets.protocol import Protocol, Side

from wardlock._frame import write_frame


@pytest.mark.parametrize("size", [21, 125, 126, 65_535, 65_536])
def test_a_server_reads_the_pieces_as_one_message(size: int) -> None:
    pieces = [random.randbytes(length) for length in (1, 0, 2, 3, 4, 5, 6, size - 21)]
    transport, server = io.BytesIO(), Protocol(Side.SERVER)
    write_frame(transport, pieces)
    server.receive_data(transport.getvalue())
    assert server.events_received() == [Frame(Opcode.BINARY, b"".join(pieces))]
