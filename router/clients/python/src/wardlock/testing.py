"""A real cluster with one node for your tests, which starts in less than a second, and a way to lose a lock."""

import contextlib
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator

from ._guard import Guard
from ._settings import variable

__all__ = ["dev_cluster", "lose"]

_READY = "Wardlock is ready at "


@contextlib.contextmanager
def dev_cluster(*, timeout: float = 60) -> Iterator[str]:
    """Run `wardlock dev` for the duration of the block, and give its URL.

    The program is `WARDLOCK_BINARY`, or else `wardlock` from `PATH`. The cluster also stops if this process dies.
    If `WARDLOCK_TEST_SERVER` has the URL of a running `wardlock dev`, this gives that URL instead.

    Raises:
        RuntimeError: The program is missing, has failed, or was not ready within `timeout` seconds.
    """
    if url := variable("WARDLOCK_TEST_SERVER"):
        yield url
        return
    name = variable("WARDLOCK_BINARY") or "wardlock"
    if (program := shutil.which(name)) is None:
        raise RuntimeError(f"cannot find the program {name!r}: add wardlock to PATH, or set WARDLOCK_BINARY")
    command = [program, "dev", "--nodes", "1", "--listen-http", "127.0.0.1:0", "--exit-with-stdin"]
    with (
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True) as process,
    ):
        watchdog = threading.Timer(timeout, process.kill)
        watchdog.start()
        try:
            line = process.stdout.readline() if process.stdout else ""
            watchdog.cancel()
            if not line.startswith(_READY):
                log.seek(0)
                raise RuntimeError(f"`{' '.join(command)}` did not start: {line}{log.read()}")
            yield line.removeprefix(_READY).strip()
        finally:
            watchdog.cancel()
            process.terminate()
            try:
                process.communicate(timeout=timeout)
            except subprocess.TimeoutExpired:
                process.kill()


def lose(guard: Guard) -> None:
    """Break a lock or a set in the cluster, or end a leadership or a registration. Return when the guard is lost.

    Other guards are not affected. An `async with` block is cancelled at its next `await`.
    """

    async def end() -> None:
        if not guard.lost:
            await guard._break()
            guard._ended()

    guard._runner.call(end)
