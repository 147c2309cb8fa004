"""Keeps the client's reports away from a full pipe under eventlet.

There, log handlers and hooks must run in greenlets, and a write that blocks stops all others, including the one that
waits for a loss. So a report waits, cooperatively, until the streams that it may write to have room.
"""

import contextlib
import logging
import sys
from collections.abc import Callable

from ._report import log
from ._threads import _eventlet, original

POLL = 0.1


def wait_for_room(*, prints: bool = False, give_up: Callable[[], object] = bool) -> bool:
    """Wait until the log has room, and also stdout if the report `prints`. Return whether they have."""
    while (eventlet := _eventlet()) and any(map(_is_full, _streams(prints))):
        if give_up():
            return False
        eventlet.sleep(POLL)
    return True


def _streams(prints: bool) -> list[object]:
    handlers: list[object] = [*log.handlers, *logging.root.handlers] or [logging.lastResort]
    return [getattr(handler, "stream", None) for handler in handlers] + [sys.stdout, sys.stderr] * prints


def _is_full(stream: object) -> bool:
    # Not every stream has a file, and Windows cannot poll one.
    with contextlib.suppress(Exception):
        poll = original("select", "poll")()
        poll.register(stream, original("select", "POLLOUT"))
        return not poll.poll(0)
    return False
