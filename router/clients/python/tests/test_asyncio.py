"""The same client from event loops."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

import pytest
from support import PATIENCE, break_lock, eventually, waiters

import wardlock
from wardlock import Client, testing


def test_tasks_of_several_loops_exclude_each_other(client: Client, name: str) -> None:
    log = []

    async def work() -> None:
        async with client.lock(name) as lock:
            log.append(lock.token)
            await asyncio.sleep(0)
            log.append(lock.token)

    async def main() -> None:
        await asyncio.gather(*(work() for _ in range(30)))

    async def two_loops() -> None:
        await asyncio.gather(main(), asyncio.to_thread(asyncio.run, main()))

    asyncio.run(two_loops())
    assert log == sorted(log)
    assert len(set(log)) == 60


def test_a_loss_cancels_the_block(client: Client, name: str) -> None:
    async def work() -> None:
        async with client.lock(name, lease=0.5):
            await asyncio.sleep(PATIENCE)
            pytest.fail("the block has continued")

    async def main() -> None:
        with pytest.raises(wardlock.LockLost, match="its lease has expired"):
            await work()
        assert asyncio.current_task().cancelling() == 0

    asyncio.run(main())


@pytest.mark.parametrize("is_wrapped", [False, True])
@pytest.mark.parametrize("has_own_tasks", [False, True])
def test_a_loss_in_a_generator_spares_its_consumer(
    client: Client, name: str, is_wrapped: bool, has_own_tasks: bool
) -> None:
    @contextlib.asynccontextmanager
    async def wrapped() -> AsyncIterator[wardlock.Lock]:
        async with client.lock(name) as lock:
            yield lock

    async def rows() -> AsyncIterator[wardlock.Lock]:
        async with wrapped() if is_wrapped else client.lock(name) as lock:
            yield lock
            await asyncio.sleep(PATIENCE)
            pytest.fail("the block has continued")

    async def main() -> None:
        generator, step = rows(), asyncio.ensure_future if has_own_tasks else lambda awaitable: awaitable
        testing.lose(await step(anext(generator)))
        await asyncio.sleep(0.1)
        with pytest.raises(wardlock.LockLost):
            await step(anext(generator, None))
        assert asyncio.current_task().cancelling() == 0

    asyncio.run(main())


def test_a_loss_cancels_the_block_of_a_context_manager(client: Client, name: str) -> None:
    @contextlib.asynccontextmanager
    async def wrapped() -> AsyncIterator[None]:
        async with client.lock(name, lease=0.5):
            yield

    async def main() -> None:
        async with wrapped():
            await asyncio.sleep(PATIENCE)
            pytest.fail("the block has continued")

    with pytest.raises(wardlock.LockLost):
        asyncio.run(main())


def test_releasing_inside_the_block_does_not_cancel_it(client: Client, name: str) -> None:
    async def main() -> None:
        async with client.lock(name) as lock:
            await lock.release.aio()
            assert await client.holders.aio(name) == ()

    asyncio.run(main())


def test_leaving_the_block_reveals_a_break(client: Client, name: str) -> None:
    async def main() -> None:
        async with client.lock(name):
            break_lock(client, name)

    with pytest.raises(wardlock.LockLost):
        asyncio.run(main())


def test_cancelling_at_any_moment_leaves_nothing_held(client: Client, rival: Client, name: str) -> None:
    async def work(index: int) -> None:
        async with client.lock(f"{name}/{index % 3}"), client.register(name, str(index), "10.0.0.7", 80):
            await asyncio.sleep(0.001)

    async def main() -> None:
        for index in range(100):
            task = asyncio.create_task(work(index))
            await asyncio.sleep(index * 0.0001)
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled() or task.result() is None

    asyncio.run(main())
    with rival.lock_all([f"{name}/{index}" for index in range(3)], wait=PATIENCE):
        eventually(lambda: not rival.instances(name))


def test_a_grant_that_the_task_has_not_seen_is_released(client: Client, rival: Client, name: str) -> None:
    async def main() -> None:
        task = asyncio.create_task(client.lock(name).acquire.aio())
        await asyncio.sleep(0)
        eventually(lambda: client.holders(name))  # This blocks the loop, so the task cannot take its result.
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(main())
    eventually(lambda: not rival.holders(name))


def test_an_interrupted_conversion_loses_the_guard(client: Client, rival: Client, name: str) -> None:
    async def main() -> None:
        lock = await client.session().lock(name, mode="shared").acquire.aio()
        task = asyncio.create_task(lock.convert.aio("exclusive"))
        await asyncio.to_thread(eventually, lambda: waiters(rival, name) == 1)
        task.cancel()
        assert await lock.wait_lost.aio(PATIENCE)
        with pytest.raises(wardlock.LockLost, match="its conversion was interrupted"):
            await lock.release.aio()

    with rival.lock(name, mode="shared"):
        asyncio.run(main())
    eventually(lambda: not rival.holders(name))


def test_a_blocked_event_loop_loses_no_lock(wardlock_url: str, rival: Client, name: str) -> None:
    async def main() -> None:
        async with Client(wardlock_url, ttl=4) as client, client.lock(name) as lock:
            time.sleep(4.5)  # noqa: ASYNC251
            assert rival.holders(name)[0].token == lock.token

    asyncio.run(main())


def test_watch_and_cache(client: Client, name: str) -> None:
    async def main() -> None:
        async with await client.watch.aio(config=name) as events:
            await client.put.aio(name, 1)
            async for event in events:
                assert event.value == 1
                await events.close.aio()
        async with await client.cache_values.aio(name) as cache:
            assert cache[name].value == 1

    asyncio.run(main())
