"""Work that outlives its function, names from arguments, nesting, and closing from a signal handler."""

# ruff: noqa: ANN001, ANN201, ANN202

import asyncio
import concurrent.futures
import contextlib
import socket
from urllib.parse import quote

import pytest
from support import PATIENCE, eventually, output

from wardlock import Client, Closed, LockLost, testing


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


@pytest.mark.parametrize("form", ["blocking", "asyncio", "task"])
def test_a_job_fails_with_its_future(client, name, form):
    def fail():
        raise KeyError("the job's own")

    async def start(_):
        return asyncio.create_task(asyncio.to_thread(fail))

    def run():
        if form == "blocking":
            client.once(name, lambda _: pool.submit(fail), at_least=60)
        else:
            asyncio.run(client.once.aio(name, start if form == "task" else lambda _: pool.submit(fail), at_least=60))

    with concurrent.futures.ThreadPoolExecutor() as pool, pytest.raises(KeyError, match="the job's own"):
        run()
    assert client.call("GET", f"/jobs/{quote(name, safe='')}")["outcome"] == "failed"


def test_a_tick_that_a_hanging_run_takes_is_logged(client, rival, name, caplog):
    def hang(_):
        eventually(lambda: not rival.once(name, print, at_least=0.1) and "still holds its lock" in caplog.text)

    assert client.once(name, hang, at_least=0.1)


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


def test_an_async_function_cannot_return_a_generator(client, name):
    async def rows():
        yield 1

    @client.lock(name)
    async def work():
        return rows()

    with pytest.raises(TypeError, match="after the release"):
        asyncio.run(work())


def test_a_run_and_a_skip_are_different_events(wardlock_url, name):
    events = []
    with Client(wardlock_url, on_event=events.append) as client:
        assert [client.once(name, lambda _: None, at_least=60) for _ in range(2)] == [True, False]
        eventually(lambda: any(event.kind == "skipped" for event in events))
    assert [event.outcome for event in events if event.kind == "ran"] == ["succeeded"]


@pytest.mark.parametrize("outcome", ["succeeded", "lost"])
def test_a_job_that_ends_during_close_is_recorded_by_its_result(wardlock_url, client, name, outcome):
    closing = Client(wardlock_url)

    def job(lock):
        closing.close()
        if outcome == "lost":
            lock.check()

    with pytest.raises(LockLost):
        closing.once(name, job, at_least=60)
    eventually(lambda: client.call("GET", f"/jobs/{quote(name, safe='')}")["outcome"] == outcome)


def test_blocking_hosts_run_each_job_once_although_one_closes(wardlock_url, name):
    runs, names = [], [f"{name}/{tenant}" for tenant in range(40)]

    def call(host, job):
        def work(_):
            runs.append(job)
            if host is ending:
                ending.close()

        with contextlib.suppress(Closed, LockLost):
            host.once(job, work, at_least=60)

    with Client(wardlock_url) as ending, Client(wardlock_url) as healthy:
        with concurrent.futures.ThreadPoolExecutor(2 * len(names)) as pool:
            calls = [pool.submit(call, host, job) for host in (ending, healthy) for job in names]
        assert [each.exception() for each in calls if each.exception()] == []
    assert sorted(runs) == sorted(names)


def test_a_close_that_gives_up_on_work_is_logged(wardlock_url, name, caplog):
    client = Client(wardlock_url, stop_timeout=0.1)

    def hang(_):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            pool.submit(client.close).result(PATIENCE)

    with pytest.raises(LockLost):
        client.lock(name).run(hang)
    eventually(lambda: "stop_timeout" in caplog.text)


def test_a_block_keeps_its_lock_through_a_close(wardlock_url, rival, name):
    client = Client(wardlock_url)

    def block():
        with client.lock(name) as lock:
            client.close()
            assert lock.lost
            assert rival.lock(name).try_acquire() is None

    with pytest.raises(LockLost):
        block()
    assert rival.holders(name) == ()
    eventually(lambda: not client._runner.is_closing())


def test_a_candidate_without_a_gateway_says_so(name, caplog):
    with socket.socket() as unused, concurrent.futures.ThreadPoolExecutor() as pool:
        unused.bind(("127.0.0.1", 0))
        with Client(f"http://127.0.0.1:{unused.getsockname()[1]}", timeout=1) as client:
            pool.submit(client.lead, name, lambda _: None)
            eventually(lambda: "cannot campaign" in caplog.text)


def test_the_fixture_uses_a_running_cluster(wardlock_url, monkeypatch):
    monkeypatch.setenv("WARDLOCK_TEST_SERVER", wardlock_url)
    with testing.dev_cluster() as url:
        assert url == wardlock_url
