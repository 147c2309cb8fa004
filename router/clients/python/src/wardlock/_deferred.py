"""Work that a guarded function has started, and returns as a future."""

import asyncio
import concurrent.futures
from typing import Any, cast

from ._block import Block
from ._errors import LockLost
from ._guard import Guard


def hold_for[T](guard: Guard, result: T) -> T:
    """Keep the guard beyond its block if `result` is a future. Then return one that also reports a loss."""
    if not isinstance(result, asyncio.Future | concurrent.futures.Future) or result.done():
        return result
    guard._deferred, guard._in_scope, guard._block_owner = True, None, None
    if isinstance(result, asyncio.Future):
        return cast(T, _hold_in_loop(guard, result))
    return cast(T, _hold_in_thread(guard, result))


def _hold_in_loop(guard: Guard, work: asyncio.Future[Any]) -> asyncio.Future[Any]:
    async def hold() -> Any:
        block = Block(guard)
        try:
            result = await work
        except asyncio.CancelledError as error:
            if block.leave():
                raise guard._lost_error() from error
            raise
        finally:
            block._inside = False
        await guard.release.aio()
        return result

    async def release() -> None:
        guard._discard()

    def end(_: object) -> None:
        guard._session.working.discard(guard)
        if guard._runner.accepts(cleanup=True):
            guard._runner.detach(release)

    def stop(_: object) -> None:
        work.cancel()  # A task that is cancelled before its first step has never awaited the work.
        work.add_done_callback(end)

    task = work.get_loop().create_task(hold())
    task.add_done_callback(stop)
    return task


def _hold_in_thread(guard: Guard, work: concurrent.futures.Future[Any]) -> concurrent.futures.Future[Any]:
    outcome: concurrent.futures.Future[Any] = concurrent.futures.Future()

    def end(_: object) -> None:
        guard._session.working.discard(guard)
        error = concurrent.futures.CancelledError() if work.cancelled() else work.exception()
        try:
            guard.release()
        except LockLost as loss:
            error = error or loss
        if not outcome.set_running_or_notify_cancel():
            return
        if error is None:
            outcome.set_result(work.result())
        else:
            outcome.set_exception(error)

    outcome.add_done_callback(lambda _: work.cancel())
    work.add_done_callback(end)
    return outcome
