"""Many holds, waits and calls in one process."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import PATIENCE, Relay, eventually, waiters

import wardlock
from wardlock import Client

pytestmark = pytest.mark.usefixtures("slow_machine")


async def burst(request: wardlock.Request[Any], count: int) -> list[str]:
    results = await asyncio.gather(*(request.acquire.aio() for _ in range(count)), return_exceptions=True)
    return sorted(getattr(result, "code", type(result).__name__) for result in results)


@pytest.mark.parametrize(("wait", "code"), [(0, "held"), (0.001, "wait-timeout")])
def test_a_burst_gets_all_that_is_free(client: Client, name: str, wait: float, code: str) -> None:
    assert asyncio.run(burst(client.lock(name, permits=25, wait=wait), 200)) == ["Lock"] * 25 + [code] * 175
    assert asyncio.run(burst(client.lock(f"{name}/r", mode="shared", wait=wait), 60)) == ["Lock"] * 60
    assert len(client._pool.sessions) == 60


def test_the_local_queue_keeps_its_order_and_lets_tries_pass(client: Client, name: str) -> None:
    order = []

    async def work(index: int) -> None:
        async with client.lock_all([name, f"{name}/{index}"]) if index == 39 else client.lock(name):
            order.append(index)
            eventually(lambda: waiters(client, name) == min(16, 40 - len(order)))

    async def main() -> None:
        async with client.lock(name):
            tasks = asyncio.gather(*map(work, range(40)))
            await asyncio.to_thread(eventually, lambda: waiters(client, name) == 16)
            assert await burst(client.lock(name, wait=0), 300) == ["held"] * 300
            assert await burst(client.lock(name, wait=0.01), 300) == ["wait-timeout"] * 300
            assert len(client._pool.sessions) == 18
        await tasks

    asyncio.run(main())
    assert order[16:] == list(range(16, 40))
    eventually(lambda: not client._pool._usage)


@pytest.mark.parametrize("is_explicit", [False, True])
def test_a_higher_priority_passes_the_local_queue(client: Client, rival: Client, name: str, is_explicit: bool) -> None:
    locker, order = client.session() if is_explicit else client, []

    async def work(priority: int) -> None:
        async with locker.lock(name, priority=priority):
            order.append(priority)

    async def main() -> None:
        async with rival.lock(name):
            tasks = asyncio.gather(*map(work, [0] * 30 + [5, 9]))
            await asyncio.to_thread(eventually, lambda: waiters(rival, name) == (1 if is_explicit else 18))
            await client.holders.aio(name)
        await tasks

    asyncio.run(main())
    assert order[is_explicit:][:2] == [9, 5]


@pytest.mark.long
@pytest.mark.parametrize("traffic", ["locks", "renewals"])
def test_a_wait_outlasts_thousands_of_other_calls(relay: Relay, rival: Client, traffic: str) -> None:
    name = f"{{window}}/{traffic}"

    async def work(index: int) -> None:
        for _ in range(45 if traffic == "locks" else 1):
            async with client.lock(f"{name}/{index}") as lock:
                for _ in range(0 if traffic == "locks" else 90):
                    await lock.renew.aio(600)

    async def main() -> None:
        await asyncio.gather(*map(work, range(50)))

    with ThreadPoolExecutor() as pool, Client(relay.url, ttl=600) as client, client.lock(f"{name}/kept"):
        with rival.lock(name):
            waiter = pool.submit(client.lock(name).acquire)
            eventually(lambda: waiters(rival, name) == 1)
            asyncio.run(main())
            relay.edit = lambda call, answer: answer if len(relay.connections) > 1 else None
        relay.connections[0].close()
        waiter.result(PATIENCE).release()
        eventually(lambda: not rival.holders(name))


@pytest.mark.parametrize("count", [200, pytest.param(17_000, marks=pytest.mark.long)])
def test_more_locks_and_waits_than_a_session_and_a_socket_take(
    client: Client, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    if count < 10_000:
        monkeypatch.setattr("wardlock._session.MAX_LOAD", 100)
        monkeypatch.setattr("wardlock._link.MAX_OPEN_BYTES", 100 * 4096)
        monkeypatch.setattr("wardlock._link.MAX_PACED_BYTES", 10 * 4096)

    async def main() -> None:
        requests = [client.lock(f"{{many-{count}}}/{index}") for index in range(count)]
        locks = await asyncio.gather(*(request.acquire.aio() for request in requests))
        assert len(client._pool.sessions) > 1
        waits = asyncio.gather(*(request.acquire.aio() for request in requests))
        assert not any(await asyncio.gather(*(client.get.aio("absent") for _ in range(count))))
        async with client.lock(f"unrelated-{count}"):
            assert client._link._overflow
        await asyncio.gather(*(lock.release.aio() for lock in locks))
        assert not any(lock.lost for lock in await waits)

    asyncio.run(main())


def test_waits_that_queue_in_the_client_outlast_a_gateway_with_nothing_to_say(
    wardlock_url: str, rival: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wardlock._link.MAX_ACQUIRE_BYTES", 1)
    names = [f"{name}/{index}" for index in range(12)]
    held = [rival.lock(each).acquire() for each in names]
    with ThreadPoolExecutor(len(names)) as pool, Client(wardlock_url, ttl=600) as client:
        client.lock(name).acquire().release()
        with monkeypatch.context() as patch:
            patch.setattr("wardlock._link.GIVE_UP", 1.0)
            waits = [pool.submit(client.lock(each).acquire) for each in names]
            eventually(lambda: any(wait.done() for wait in waits) or all(waiters(rival, each) for each in names))
        for lock, wait in zip(held, waits, strict=True):
            lock.release()
            wait.result(PATIENCE).release()
