"""The clock for deadlines.

`time.monotonic` stops while a Linux or macOS machine is suspended, but the cluster's clocks do not: a holder would
wake up and trust a lock that expired long ago. Timers still use that clock, so each session looks at its
deadlines every `POLL` seconds.
"""

import sys
import time
from collections.abc import Callable
from datetime import timedelta
from functools import partial

Duration = float | timedelta
"""A number of seconds, or a `timedelta`."""

POLL = 0.5
DRIFT = 0.99
"""The part of a server's time span that is certain to last as long here, because clocks differ in speed."""

now: Callable[[], float]
if sys.platform == "win32":
    now = time.monotonic  # It counts standby and hibernation.
else:
    # macOS has no CLOCK_BOOTTIME. Its CLOCK_MONOTONIC counts sleep, unlike the clock behind `time.monotonic`.
    now = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def seconds(name: str, value: Duration | None) -> float:
    """Validate a duration that the caller has passed. `None` means no limit."""
    if value is None:
        return float("inf")
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, not {value!r}")
    if not value >= 0:
        raise ValueError(f"{name} must be at least 0, not {value!r}")
    return value
