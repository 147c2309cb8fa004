"""Callers with deadlines, in an outage and under overload."""

import asyncio
import contextlib
import gc
import inspect
import math
import time
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote

import pytest
from support import PATIENCE, Relay, eventually

import wardlock
from wardlock import Client
from wardlock._timeout import time_left

UNAVAILABLE = {"status": 503, "body": {"code": "unavailable"}}


@pytest.fixture
def relayed(relay: Relay) -> Iterator[Client]:
    """Give a client behind the relay, with an open session."""
    with Client(relay.url, ttl=600) as client:
        client.lock("warm-up").acquire().release()
        relay.items.clear()
        yield client
        relay.edit, relay.passes = lambda _, answer: answer, lambda _: True


@pytest.fixture
def narrow_window(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let one acquire at a time be unanswered."""
    monkeypatch.setattr("wardlock._link.MAX_ACQUIRE_BYTES", 1)
    monkeypatch.setattr("wardlock._window.WAIT_STAY", PATIENCE)


@pytest.fixture
def narrow_gates(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let one acquire and one plain call at a time be in progress, however long they take."""
    monkeypatch.setattr("wardlock._link.MAX_ACQUIRES", 1)
    monkeypatch.setattr("wardlock._link.MAX_PLAIN_CALLS", 1)
    for constant in "WAIT_STAY", "STANDSTILL", "MEMORY":
        monkeypatch.setattr(f"wardlock._gate.{constant}", PATIENCE)


async def hold(client: Client, name: str) -> None:
    async with client.lock(name):
        pass


def acquires(relay: Relay) -> list[Any]:
    return [item for item in relay.items if item.get("path", "").endswith("/acquire")]


def reported(relay: Relay) -> int:
    return sum(item.get("failed", 0) for item in relay.items)


@pytest.mark.parametrize("form", ["block", "finally", "session", "once"])
def test_a_release_keeps_the_deadline(relay: Relay, relayed: Client, rival: Client, name: str, form: str) -> None:
    async def work(timeout: asyncio.Timeout) -> None:
        relay.edit = lambda *_: None
        timeout.reschedule(0)
        times.append(time.monotonic())
        await asyncio.sleep(PATIENCE)

    async def main() -> None:
        async with asyncio.timeout(None) as timeout:
            if form == "once":
                await relayed.once.aio(name, lambda _: work(timeout), at_least=60)
            elif form == "finally":
                lock = await relayed.lock(name).acquire.aio()
                try:
                    await work(timeout)
                finally:
                    await lock.release.aio()
            else:
                manager = relayed.session() if form == "session" else contextlib.nullcontext(relayed)
                async with manager as locker, locker.lock(name):
                    await work(timeout)

    times = []
    with pytest.raises(TimeoutError):
        asyncio.run(main())
    assert time.monotonic() - times[0] < 4
    relay.edit = lambda _, answer: answer
    relay.connections[0].close()
    eventually(lambda: not rival.holders(name))
    if form == "once":
        assert rival.call("GET", f"/jobs/{quote(name, safe='')}")["outcome"] == "failed"


def test_a_blocking_release_does_not_delay_a_timeout(relay: Relay, relayed: Client, name: str) -> None:
    def work() -> None:
        with relayed.lock(name):
            relay.edit = lambda *_: None
            raise TimeoutError(time.monotonic())

    with pytest.raises(TimeoutError) as failure:
        work()
    assert time.monotonic() - failure.value.args[0] < 4


@pytest.mark.parametrize("is_explicit", [False, True])
def test_an_outage_is_no_busy_lock_and_each_failure_is_counted_once(
    relay: Relay, relayed: Client, name: str, is_explicit: bool
) -> None:
    async def main() -> list[object]:
        request = locker.lock(name, wait=0.3)
        return await asyncio.gather(*(request.acquire.aio() for _ in range(40)), return_exceptions=True)

    locker = relayed.session() if is_explicit else relayed
    relay.passes = lambda call: call["method"] == "DELETE"
    assert {type(error) for error in asyncio.run(main())} == {wardlock.Unavailable}
    sent = [call for call in acquires(relay) if "cancel" not in call["body"]]
    eventually(lambda: reported(relay) == 40 - len(sent))
    assert all(call["id"] in relay.abandoned and 0.1 <= call["timeout"] < 1 for call in sent)


def test_a_refused_acquire_gets_no_cancel(relay: Relay, relayed: Client, name: str) -> None:
    relay.edit = lambda _, answer: answer | UNAVAILABLE | {"retryAfterMs": 1000 * PATIENCE}
    with pytest.raises(wardlock.Unavailable):
        relayed.lock(name, wait=2).acquire()
    relay.edit = lambda _, answer: answer
    relayed.holders(name)
    assert len(acquires(relay)) == 1


def test_a_lost_session_is_deleted_when_its_block_has_ended(relay: Relay, rival: Client, name: str) -> None:
    def work() -> None:
        with client.lock(name) as lock:
            relay.edit = lambda call, answer: answer | (UNAVAILABLE if call["path"].startswith("/sessions/") else {})
            assert lock.wait_lost(PATIENCE)
            time.sleep(0.2)
            assert not deletions()

    def deletions() -> list[Any]:
        return [item for item in relay.items if item.get("method") == "DELETE"]

    with Client(relay.url, ttl=3, timeout=2) as client:
        with pytest.raises(wardlock.LockLost):
            work()
        eventually(lambda: not rival.holders(name) and len(deletions()) > 1)


@pytest.mark.usefixtures("narrow_window")
def test_a_call_without_a_chance_is_refused_unsent(relay: Relay, relayed: Client, name: str) -> None:
    relay.passes = lambda call: call["method"] == "DELETE"
    with ThreadPoolExecutor() as pool:
        waits = [pool.submit(relayed.lock(f"{name}/{index}", wait=PATIENCE).acquire) for index in range(2)]
        eventually(lambda: relayed._link.acquires.is_too_slow_for(1))
        with pytest.raises(wardlock.Unavailable, match="overloaded"):
            relayed.lock(name, wait=0.1).acquire()
        assert len(acquires(relay)) == 1
        assert not any(wait.done() for wait in waits)
        relayed.close()


@pytest.mark.usefixtures("narrow_gates")
def test_the_newest_call_goes_first_once_callers_give_up(relay: Relay, relayed: Client, name: str) -> None:
    async def main() -> None:
        first, impatient = (asyncio.create_task(hold(relayed, f"{name}/{label}")) for label in "ab")
        await asyncio.to_thread(eventually, lambda: acquires(relay))
        await asyncio.sleep(0.5)
        others = asyncio.gather(*(hold(relayed, f"{name}/{label}") for label in "cd"))
        await asyncio.sleep(0)
        impatient.cancel()
        first.cancel()
        await others

    relay.edit = lambda call, answer: None if "%2Fa/" in call["path"] and "cancel" not in call["body"] else answer
    asyncio.run(main())
    assert [call["path"].split("/")[2][-1] for call in acquires(relay) if "cancel" not in call["body"]] == [*"adc"]
    eventually(lambda: reported(relay) == 1)


@pytest.mark.usefixtures("narrow_gates")
@pytest.mark.parametrize("form", ["block", "acquire", "wait_for", "wait", "thread", "get"])
def test_a_call_that_the_queue_would_make_late_is_refused_at_once(
    relay: Relay, relayed: Client, name: str, form: str
) -> None:
    async def ask() -> None:
        match form:
            case "block":
                async with asyncio.timeout(1), asyncio.timeout(None):
                    await hold(relayed, name)
            case "acquire":
                async with asyncio.timeout(1):
                    await relayed.lock(name).acquire.aio()
            case "wait_for":
                await asyncio.wait_for(hold(relayed, name), 1)
            case "wait":
                await relayed.lock(name, wait=1).acquire.aio()
            case "thread":
                await asyncio.to_thread(relayed.lock(name, wait=1).acquire)
            case "get":
                await asyncio.wait_for(relayed.get.aio(name), 1)

    async def main() -> None:
        def start(label: str) -> asyncio.Task[object]:
            path = f"{name}/{label}"
            return asyncio.create_task(relayed.get.aio(path) if form == "get" else hold(relayed, path))

        served, *tasks = map(start, ["served", "stuck", "queued"])
        await served
        await asyncio.sleep(0.3)
        with pytest.raises(wardlock.Unavailable, match="overloaded"):
            await ask()
        tasks.append(start("patient"))
        await asyncio.to_thread(eventually, lambda: reported(relay) == (form != "get"))
        assert not any("queued" in path or "patient" in path for path in relay.paths)
        assert not any(task.done() for task in tasks)
        await relayed.close.aio()
        assert {type(error) for error in await asyncio.gather(*tasks, return_exceptions=True)} == {wardlock.Closed}

    relay.edit = lambda call, answer: None if "stuck" in call["path"] and "cancel" not in str(call) else answer
    asyncio.run(main())


@pytest.mark.usefixtures("narrow_gates")
def test_a_burst_may_take_longer_than_its_wait(relayed: Client, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(index: int) -> int:
        time.sleep(0.05)  # noqa: ASYNC251 - The event loop is busy with the burst.
        async with relayed.lock(f"{name}/{index}", wait=0.1):
            return index

    async def main() -> list[int]:
        return await asyncio.gather(*map(work, range(4)))

    monkeypatch.setattr("wardlock._link.WAIT_GRACE", PATIENCE)
    assert asyncio.run(main()) == [0, 1, 2, 3]


def test_only_a_timeout_around_the_call_counts_as_its_deadline() -> None:
    async def look() -> float:
        return time_left(inspect.currentframe())

    async def main() -> None:
        async with asyncio.timeout(PATIENCE) as ended:
            assert 0 < await look() <= PATIENCE
            assert await asyncio.create_task(look(), eager_start=True) == math.inf
        assert ended.when()
        assert await look() == math.inf

    asyncio.run(main())


@pytest.mark.usefixtures("narrow_gates")
def test_a_busy_event_loop_gets_no_further_grants(relay: Relay, relayed: Client, name: str) -> None:
    async def main() -> None:
        tasks = asyncio.gather(*(hold(relayed, f"{name}/{index}") for index in range(3)))
        await asyncio.sleep(0)
        eventually(lambda: relayed.holders(f"{name}/0"))
        relayed.holders(name)
        assert len(acquires(relay)) == 1
        await tasks

    asyncio.run(main())


def test_waiters_hold_up_no_other_name(
    client: Client, rival: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        waiters = [asyncio.create_task(hold(client, name)) for _ in range(1000)]
        await asyncio.sleep(0)
        await asyncio.wait_for(hold(client, f"{name}/free"), PATIENCE)
        assert not any(waiter.done() for waiter in waiters)

    for constant in "WAIT_STAY", "STANDSTILL":
        monkeypatch.setattr(f"wardlock._gate.{constant}", 2 * PATIENCE)
    monkeypatch.setattr("wardlock._gate.MIN_PLACES", 64)
    with rival.lock(name):
        asyncio.run(main())


def test_a_released_guard_needs_no_garbage_collection(client: Client, name: str) -> None:
    async def main() -> weakref.ref[wardlock.Lock]:
        async with client.lock(name) as lock:
            return weakref.ref(lock)

    gc.disable()
    try:
        reference = asyncio.run(main())
        eventually(lambda: reference() is None)
    finally:
        gc.enable()
