"""Finds the `asyncio.timeout` or `asyncio.wait_for` around a call.

A call that is refused at once costs less than half as much as one that runs into its timeout, and under overload that
decides how many others succeed. asyncio has no way to ask for a task's deadline. But `async with` keeps its manager on
the coroutine's stack, right after the `__aexit__` function, and the garbage collector lists that stack.
"""

import asyncio
import gc
import math
from types import FrameType

_EXIT = asyncio.Timeout.__aexit__


def time_left(frame: FrameType | None) -> float:
    """Return the time until the innermost timeout around a frame of this package, or infinity if none is found."""
    while frame and frame.f_globals.get("__package__") == __package__:
        frame = frame.f_back
    while frame and (coroutine := frame.f_generator):
        previous = None
        for each in gc.get_referents(coroutine):
            if previous is _EXIT and isinstance(each, asyncio.Timeout) and (due := each.when()) is not None:
                return due - asyncio.get_running_loop().time()
            previous = each
        frame = frame.f_back
    return math.inf
