"""The size of the gate, on a clock of the test's own."""

import math
from collections.abc import Container
from unittest.mock import Mock

import pytest

from wardlock import _gate

PATIENCE = 0.25


@pytest.mark.parametrize(("busy_share", "places"), [(0, range(200, 260)), (1, [_gate.MIN_PLACES])])
def test_a_stall_leaves_room_for_the_recent_rate_unless_the_process_is_busy(
    monkeypatch: pytest.MonkeyPatch, busy_share: int, places: Container[int]
) -> None:
    time = 0.0
    monkeypatch.setattr(_gate, "now", lambda: time)
    monkeypatch.setattr(_gate, "process_time", lambda: busy_share * time)
    gate = _gate.Gate(Mock(), Mock(), 512)

    def enter() -> _gate.Ticket:
        gate.enter(ticket := _gate.Ticket(gate, "lock", time, math.inf, PATIENCE), Mock())
        return ticket

    # With this many operations inside, a slow one does not count as the least latency.
    for _ in range(_gate.MIN_PLACES):
        enter()
    for _ in range(8):
        gate._places = max(gate._places, _gate.MIN_PLACES + 2)
        slow = enter()
        for _ in range(1000):
            ticket = enter()
            time += 0.0005
            gate._resized_at = time  # Only the slow operation changes the size.
            gate.leave(ticket, is_typical=True)
        gate._resized_at, gate._cpu_time = slow.arrived, busy_share * slow.arrived
        gate.leave(slow, is_typical=True)
    assert gate._places in places
