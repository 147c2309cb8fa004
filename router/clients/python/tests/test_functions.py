"""Decorators, `run`, `lead`, events, `lose`, and clients that nobody closes."""

import asyncio
import contextvars
import gc
import inspect
import logging
import queue
import threading
import time
from collections.abc import Iterator
from datetime import timedelta

import pytest
from support import PATIENCE, Relay, eventually

import wardlock
from wardlock import Client, testing


def test_functions_run_under_the_lock(client: Client, name: str) -> None:
    request = client.lock(name)

    @request
    def blocking(extra: int) -> int:
        return len(client.holders(name)) + extra

    @request
    async def awaitable(extra: int) -> int:
        return len(await client.holders.aio(name)) + extra

    assert (blocking(1), asyncio.run(awaitable(extra=2))) == (2, 3)
    assert list(inspect.signature(blocking).parameters) == ["extra"]
    assert request.run(lambda lock, suffix: lock.state + suffix, "!") == "held!"
    with pytest.raises(TypeError, match="generator"):
        request(lambda: (yield))
    with pytest.raises(TypeError, match="generator"):
        request.run(lambda _: (yield))
    with pytest.raises(TypeError, match="coroutine"):
        request.run(lambda _: asyncio.sleep(0))
    eventually(lambda: not client.holders(name))


def test_every_duration_can_be_a_timedelta(wardlock_url: str, name: str) -> None:
    minute = timedelta(minutes=1)
    with Client(wardlock_url, ttl=minute, timeout=minute) as client, client.session(ttl=minute) as session:
        lock = session.lock(name, wait=minute, lease=minute, lock_delay=minute).acquire()
        lock.renew(minute)
        lock.convert("shared", wait=minute)
        assert not lock.wait_lost(timedelta())
        assert not client.watch(config=name).wait(timedelta())
        assert not client.lock_all([f"{name}/a"], lease=minute).acquire().wait_jeopardy(timedelta())


def test_lose_ends_one_guard_in_the_cluster(client: Client, name: str) -> None:
    shared = client.lock(name, mode="shared")
    with shared as other:
        for request in (
            shared,
            client.lock_all([f"{name}/a"]),
            client.campaign(name),
            client.register(name, "a", "b", 1),
        ):
            testing.lose(guard := request.acquire())
            assert guard.lost
        assert [holder.token for holder in client.holders(name)] == [other.token]
        assert (client.holders(f"{name}/a"), client.leader(name), client.instances(name)) == ((), None, ())


def test_lead_outlasts_outages_and_losses(relay: Relay, name: str) -> None:
    tokens, outages = [], [{"status": 503, "body": {"code": "disk-full"}}] * 2
    relay.edit = lambda _, answer: answer | (outages.pop() if outages else {})

    def work(leadership: wardlock.Leadership) -> int:
        tokens.append(leadership.token)
        if len(tokens) < 3:
            testing.lose(leadership)
        if len(tokens) == 1:
            raise OSError("the store has refused the fencing token")
        return len(set(tokens))

    def fail(_: object) -> None:
        raise wardlock.Unavailable("its own")

    with Client(relay.url, ttl=600) as client:
        assert client.lead(name, work) == 3
        with pytest.raises(wardlock.Unavailable, match="its own"):
            client.lead(name, fail)
        eventually(lambda: not client.leader(name))
        with pytest.raises(wardlock.Closed):
            client.lead(name, lambda _: client.close())


def test_lead_cancels_a_coroutine_and_waits_for_its_end(client: Client, name: str) -> None:
    steps = []

    async def work(leadership: wardlock.Leadership) -> list[str]:
        steps.append("start")
        if len(steps) == 1:
            testing.lose(leadership)
            with pytest.raises(asyncio.CancelledError):
                await asyncio.sleep(PATIENCE)
            await asyncio.sleep(0.2)
            steps.append("end")
        return steps

    assert asyncio.run(client.lead.aio(name, work)) == ["start", "end", "start"]


def test_a_hook_can_use_the_client_and_raise(wardlock_url: str, name: str) -> None:
    seen = queue.SimpleQueue()

    def hook(event: wardlock.ClientEvent) -> None:
        if event.kind == "lost":
            client.close()
        seen.put((event.kind, event.name or event.address, event.acquired))
        raise RuntimeError

    with Client(wardlock_url, ttl=600, on_event=hook) as client:
        lock = client.lock(name).acquire()
        client.lock(name).try_acquire()
        testing.lose(lock)
        expected = [("connected", wardlock_url, False), ("waited", name, True), ("waited", name, False)]
        assert [seen.get(timeout=PATIENCE) for _ in range(4)] == [*expected, ("lost", name, False)]


def test_a_hook_sees_the_context_of_each_acquire_and_the_time_held(wardlock_url: str, name: str) -> None:
    span, seen = contextvars.ContextVar("span", default="none"), queue.SimpleQueue()

    async def work(own: str) -> None:
        span.set(own)
        async with client.lock(f"{name}/{own}"):
            await asyncio.sleep(0.05)

    async def main() -> None:
        await asyncio.gather(*map(work, "abc"))

    with Client(wardlock_url, ttl=600, on_event=lambda event: seen.put((event, span.get()))) as client:
        asyncio.run(main())
        events = [seen.get(timeout=PATIENCE) for _ in range(7)]
    expected = {(kind, f"{name}/{own}", own) for kind in ("waited", "released") for own in "abc"}
    assert {(event.kind, event.name, own) for event, own in events} == {("connected", "", "none"), *expected}
    assert all(event.duration >= 0.04 for event, _ in events if event.kind == "released")


def test_a_loss_is_reported_while_the_log_and_the_hook_are_stalled(
    relay: Relay, name: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    resume, kinds = threading.Event(), []
    caplog.set_level(logging.DEBUG, "wardlock")
    monkeypatch.setattr(logging.getLogger("wardlock"), "handle", lambda _: resume.wait(2 * PATIENCE))

    def hook(event: wardlock.ClientEvent) -> None:
        resume.wait(2 * PATIENCE)
        kinds.append(event.kind)

    async def main() -> None:
        async with client.lock(name):
            relay.edit = lambda *_: None
            await asyncio.sleep(PATIENCE)
            pytest.fail("the block has continued")

    with Client(relay.url, ttl=8, on_event=hook) as client:
        with pytest.raises(wardlock.LockLost):
            asyncio.run(main())
        resume.set()
        eventually(lambda: {"retry", "jeopardy", "lost"} <= set(kinds))


def test_a_dropped_client_warns_and_ends_once_nothing_uses_it(
    wardlock_url: str, name: str, recwarn: pytest.WarningsRecorder
) -> None:
    before = set(threading.enumerate())
    lock, events = Client(wardlock_url, ttl=600).lock(name).acquire(), Client(wardlock_url).watch(lock=name)
    gc.collect()
    assert not recwarn
    lock.release()
    assert next(events).type == "ended"
    del events
    eventually(lambda: (gc.collect(), set(threading.enumerate()) <= before)[1])
    assert "unclosed wardlock.Client" in str(recwarn.pop(ResourceWarning).message)


def test_a_collected_generator_keeps_its_lock_until_its_block_ends(client: Client, name: str) -> None:
    holders = []

    def rows(cycle: list[object]) -> Iterator[None]:
        with client.lock(name):
            try:
                yield
            finally:
                # The client looks for abandoned guards twice a second.
                time.sleep(1.2)
                holders.extend(client.holders(name))

    cycle: list[object] = []
    cycle.append(generator := rows(cycle))
    next(generator)
    del cycle, generator
    gc.collect()
    assert len(holders) == 1
    eventually(lambda: not client.holders(name))
