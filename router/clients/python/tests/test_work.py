"""Work that outlives its function, names from arguments, nesting, and closing from a signal handler."""

# ruff: noqa: ANN001, ANN201, ANN202

import asyncio
import concurrent.futures

import pytest
from support import PATIENCE, eventually, output

from wardlock import LockLost, NotAcquired, testing


def test_gathered_work_runs_under_the_lock_one_call_at_a_time(client, name):
    steps = []

    async def step(number):
        steps.append(number)
        await asyncio.sleep(0.1)
        steps.append(number)
        return len(await client.holders.aio(name))

    @client.lock(name)
    def work(number):
        return asyncio.gather(step(number))

    async def main():
        return await asyncio.gather(work(1), work(2))

    assert asyncio.run(main()) == [[1], [1]]
    assert steps == [1, 1, 2, 2]
    assert not client.holders(name)


def test_a_loss_reaches_the_caller_of_deferred_work(client, name):
    async def main():
        await client.lock(name).run(
            lambda lock: asyncio.gather(asyncio.to_thread(testing.lose, lock), asyncio.sleep(600))
        )

    with pytest.raises(LockLost):
        asyncio.run(main())


def test_the_future_of_an_executor_keeps_the_lock(client, name):
    work = concurrent.futures.Future()
    outcome = client.lock(name).run(lambda _: work)
    assert client.holders(name)
    work.set_result(7)
    assert outcome.result(PATIENCE) == 7
    assert not client.holders(name)


def test_the_name_can_depend_on_the_arguments(client, name, caplog):
    @client.lock(lambda id: f"{name}/{id}")
    def work(id):
        return len(client.holders(f"{name}/7"))

    assert (work(7), work(id=8)) == (1, 0)
    client.lock("orders/{id}")(lambda id: id)
    assert "literally" in caplog.text


def test_waiting_for_oneself_is_logged(client, name, caplog):
    shared = client.lock(f"{name}/read", mode="shared")
    with shared, shared, client.lock(name), pytest.raises(NotAcquired):
        client.lock(name, wait=0.1).acquire()
    eventually(lambda: f"{name!r}, which it holds itself" in caplog.text)
    assert caplog.text.count("holds itself") == 1


def test_a_signal_handler_closes_a_blocking_leader(python, client, name):
    program = f"""
import contextlib, signal, time, wardlock
client = wardlock.Client(ttl=600)
signal.signal(signal.SIGTERM, lambda *_: client.close())
def work(leadership):
    signal.raise_signal(signal.SIGTERM)
    time.sleep(0.3)
    with wardlock.Client() as observer:
        print(leadership.lost and observer.leader({name!r}) is not None)
with contextlib.suppress(wardlock.Closed):
    client.lead({name!r}, work)
"""
    assert output(python("-c", program)) == ["True"]
    eventually(lambda: client.leader(name) is None)
