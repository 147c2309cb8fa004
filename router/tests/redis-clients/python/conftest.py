"""Fixtures for redis-py's own lock tests. Its fixtures clean up with FLUSHDB, which Wardlock does not have."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

import pytest
import pytest_asyncio
import redis
import redis.asyncio

OPTIONS: dict[str, Any] = {
    "host": "127.0.0.1",
    "port": int(os.environ["REDIS_PORT"]),
    "protocol": int(os.environ["REDIS_PROTOCOL"]),
}

# These tests overwrite the key with a plain SET, so on Wardlock they must fail with its error.
NEED_A_CACHE = {
    "test_context_manager_raises_when_locked_not_acquired",
    "test_context_manager_reacquiring_lock_no_longer_owned_raises_error",
    "test_extending_lock_no_longer_owned_raises_error",
    "test_lock_error_gives_correct_lock_name",
    "test_lock_not_owned_error_gives_correct_lock_name",
    "test_reacquiring_lock_no_longer_owned_raises_error",
    "test_releasing_lock_no_longer_owned_raises_error",
}


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if "wardlock_version" in redis.Redis(**OPTIONS).info():
        refusal = pytest.RaisesExc(redis.ResponseError, match="SET needs NX")
        for item in items:
            if item.name in NEED_A_CACHE:
                item.add_marker(pytest.mark.xfail(raises=refusal, strict=True))


class AsyncClient(redis.asyncio.Redis):
    def flushall(self, *args: Any, **options: Any) -> Any:
        """A fixture in the tests' own file cleans up with this."""
        return self.delete("foo")


def _get_client(cls: type[redis.Redis], request: pytest.FixtureRequest, **options: Any) -> redis.Redis:
    client = cls(**OPTIONS, **options)
    request.addfinalizer(client.close)
    return client


@pytest.fixture(autouse=True)
def free_key() -> Iterator[None]:
    yield
    with redis.Redis(**OPTIONS) as client:
        client.delete("foo")


@pytest_asyncio.fixture
async def create_redis() -> AsyncIterator[Callable[..., Awaitable[redis.asyncio.Redis]]]:
    clients: list[redis.asyncio.Redis] = []

    async def create(**options: Any) -> redis.asyncio.Redis:
        clients.append(AsyncClient(**OPTIONS, **options))
        return clients[-1]

    yield create
    for client in clients:
        await client.aclose()


@pytest_asyncio.fixture
async def r(
    request: pytest.FixtureRequest, create_redis: Callable[..., Awaitable[redis.asyncio.Redis]]
) -> redis.Redis | redis.asyncio.Redis:
    return await create_redis() if "asyncio" in request.path.name else _get_client(redis.Redis, request)
