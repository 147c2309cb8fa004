"""The state of a client in one process, and its end: by `close`, by garbage collection, or at exit."""

import asyncio
import atexit
import sys
import time
import warnings
from collections.abc import Iterable

from ._clock import now
from ._errors import Closed
from ._link import GIVE_UP
from ._pool import Pool

_unclosed: set["Core"] = set()
"""Those of a parent process stay here, because their finalizers would touch the parent's sockets."""


class Core:
    """The thread, the connection and the sessions. Only what is in use refers back to the `Client`."""

    def __init__(self, pool: Pool) -> None:
        self.pool, self.link, self.runner = pool, pool.link, pool.link.runner
        self.explicit: set[Pool] = set()
        _unclosed.add(self)

    async def close(self) -> None:
        if not self.runner.closed:
            reason = self.runner.close_reason = "the client is closed"
            self.link.fail(Closed(reason))
            for id in list(self.runner.instances.values()):
                if id.owner:  # One that waits for a new session is in no pool.
                    id.owner._lose(reason)
            pools = [self.pool, *self.explicit]
            can_wait = not any(pool.waits_for_caller() for pool in pools)
            endings = [task for pool in pools for task in pool.close(reason)]
            ending = self.runner.spawn(self._shut_down([*endings, *self.runner.endings]))
            if can_wait:
                await asyncio.shield(ending)

    def abandon(self) -> None:
        """Close in the background, because the application has dropped the client."""
        if not self.runner.started:
            _unclosed.discard(self)
        elif not self.runner.closed:
            try:
                self.runner.outside(self.warn)
            finally:
                self.runner.detach(self.close)

    def warn(self) -> None:
        addresses = ", ".join(self.link.settings.addresses)
        warnings.warn(f"unclosed wardlock.Client of {addresses}", ResourceWarning, stacklevel=5)

    async def _shut_down(self, endings: Iterable[asyncio.Task[None]]) -> None:
        try:
            await asyncio.gather(*endings)
            await self.link.close()
            await self.runner.flush()
        finally:
            _unclosed.discard(self)
            self.runner.stop()


def _close_all() -> None:
    """Release what the process still holds, so that others need not wait for the TTL."""
    cores = [core for core in _unclosed.copy() if core.runner.started and not core.runner.closed]
    for core in cores:
        core.runner.call(core.close)
    # A client that was closed by a guarded function may still be ending its sessions.
    end = now() + max((core.link.settings.stop_timeout for core in _unclosed.copy()), default=0) + GIVE_UP
    while any(core.runner.is_closing() for core in _unclosed.copy()) and now() < end:
        time.sleep(0.01)
    for core in cores:
        core.warn()


class _LastExitHook:
    """Lets all exit hooks use their clients, whenever they were registered: CPython drops the hooks after the last."""

    _exiting = False

    def __call__(self) -> None:
        self._exiting = True

    def __del__(self) -> None:
        if self._exiting:
            _close_all()


atexit.register(_LastExitHook() if sys.implementation.name == "cpython" else _close_all)
