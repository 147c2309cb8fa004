"""Requests for a lock that the caller holds itself."""

import asyncio
import contextlib
import contextvars
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import PATIENCE

import wardlock
from wardlock import Client

pytestmark = pytest.mark.usefixtures("slow_machine")

SHARED, TWO, TREE = {"mode": "shared"}, {"permits": 2}, {"hierarchy": True}


def outcome(request: wardlock.Request[Any]) -> str:
    try:
        with request:
            return "ok"
    except wardlock.NotAcquired as error:
        return error.code


@pytest.mark.parametrize(
    ("held", "wanted", "expected"),
    [
        ([("", {})], ("", {}), "already-held"),
        ([("", {})], ("/b", {}), "ok"),
        ([("", SHARED)], ("", SHARED), "ok"),
        ([("", SHARED)], ("", {}), "already-held"),
        ([("", TWO)], ("", TWO), "ok"),
        ([("", TWO), ("", TWO)], ("", TWO), "already-held"),
        ([("", TREE)], ("/b", TREE | SHARED), "already-held"),
        ([("/b", TREE)], ("", TREE | SHARED), "already-held"),
        ([("/b", TREE)], ("/bc", TREE), "ok"),
        ([("", TREE | SHARED)], ("/b", TREE | SHARED), "ok"),
        ([("", {"mode": "intent-exclusive"})], ("/b", TREE), "ok"),
    ],
)
def test_only_a_conflict_fails(
    client: Client, name: str, held: list[tuple[str, Any]], wanted: tuple[str, Any], expected: str
) -> None:
    with contextlib.ExitStack() as stack:
        for suffix, terms in held:
            stack.enter_context(client.lock(f"{{{name}}}{suffix}", **terms))
        assert outcome(client.lock(f"{{{name}}}{wanted[0]}", wait=PATIENCE, **wanted[1])) == expected


def test_each_kind_of_request_fails(client: Client, name: str) -> None:
    with client.session() as session, session.lock(name, mode="shared"), client.campaign(name):
        for request in (
            client.lock_all([name, f"{name}/b"], wait=PATIENCE),
            session.lock(name, mode="shared", wait=PATIENCE),
            client.campaign(name, wait=PATIENCE),
        ):
            assert outcome(request) == "already-held"
        assert outcome(client.lock(name, wait=0)) == "held"
        with client.lock(name, mode="shared") as second, pytest.raises(wardlock.NotAcquired, match="already-held"):
            second.convert("exclusive", wait=PATIENCE)


def test_a_task_fails_but_its_child_waits(client: Client, name: str) -> None:
    @client.lock(name, wait=PATIENCE)
    async def work() -> None:
        pass

    async def main() -> None:
        async with client.lock(name):
            child = asyncio.create_task(work())
            await asyncio.sleep(0)
            with pytest.raises(wardlock.NotAcquired, match="already-held"):
                await work()
            assert outcome(client.lock(name, wait=PATIENCE)) == "already-held"
        await child

    asyncio.run(main())


def test_a_lock_that_somebody_else_may_release_is_waited_for(client: Client, name: str) -> None:
    request = client.lock(name, wait=0.05)
    lock = client.lock(name).acquire()
    assert outcome(request) == "wait-timeout"
    lock.release()

    # A framework such as FastAPI enters a dependency in a worker, which then serves another request.
    with ThreadPoolExecutor(1) as worker, contextlib.ExitStack() as stack:
        worker.submit(contextvars.Context().run, stack.enter_context, client.lock(name)).result()
        assert worker.submit(contextvars.Context().run, outcome, request).result() == "wait-timeout"


def test_the_lock_of_a_dropped_generator_is_waited_for(client: Client, name: str) -> None:
    async def rows() -> AsyncIterator[None]:
        async with client.lock(name):
            yield

    async def main() -> None:
        async for _ in rows():
            break
        async with client.lock(name, wait=PATIENCE) as lock:
            assert lock.state == "held"

    asyncio.run(main())
