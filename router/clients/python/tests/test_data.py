"""Values, transactions, services, watches and caches."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import PATIENCE, eventually

import wardlock
from wardlock import Client, txn


@pytest.mark.parametrize("value", ["é\n", "", b"\xff\x00", b"text", b"", {"a": [1, None]}, 2**70, 0, False])
def test_a_value_keeps_its_type(client: Client, value: object) -> None:
    with client.watch(config="typed") as events:
        version = client.put("typed", value)
        entry, event = client.get("typed"), next(events)
    assert (entry.value, type(entry.value), entry.version) == (value, type(value), version)
    assert (event.type, event.value, event.version) == ("put", value, version)


def test_compare_and_set(client: Client, name: str) -> None:
    assert client.get(name) is None
    assert client.put(name, "a", expected_version=0) == 1
    with pytest.raises(wardlock.VersionMismatch) as mismatch:
        client.put(name, "b", expected_version=0)
    assert mismatch.value.problem["currentVersion"] == 1
    with pytest.raises(wardlock.VersionMismatch):
        client.delete(name, expected_version=2)
    assert client.paths(name) == [name]
    assert client.delete(name)
    assert not client.delete(name)


def test_large_values_are_split_into_messages_or_refused(client: Client, name: str) -> None:
    async def main() -> list[int]:
        return await asyncio.gather(*(client.put.aio(f"{name}/{index}", "x" * 900_000) for index in range(6)))

    assert asyncio.run(main()) == [1] * 6
    for size in 1_100_000, 6_000_000:
        with pytest.raises(wardlock.Error) as refusal:
            client.put(name, "x" * size)
        assert refusal.value.code == "too-large"


def test_a_transaction_checks_the_token_of_a_leader(client: Client, name: str) -> None:
    with client.lock(name) as lock, client.campaign(name) as leadership:
        leads = txn.leader_token(name, leadership.token)
        assert client.transact(compare=[leads]).succeeded
        assert not client.transact(compare=[txn.leader_token(name, lock.token)]).succeeded
    assert not client.transact(compare=[leads]).succeeded


def test_a_transaction_is_guarded_by_a_lock(client: Client, name: str) -> None:
    with client.lock(name) as lock, client.campaign(name) as leadership:
        compare = [txn.held(lock), txn.held(leadership), txn.exists(name, False)]
        assert client.transact(compare=compare, success=[txn.put(name, "paid")]).succeeded
    result = client.transact(compare=[txn.held(lock)], success=[txn.delete(name)], failure=[txn.get(name)])
    assert not result.succeeded
    assert result.entries == (client.get(name),)
    assert client.transact(compare=[txn.equals(name, "paid"), txn.version(name, 1)]).succeeded


def test_services_and_their_cache(client: Client, name: str) -> None:
    with client.cache_services(name) as cache:
        with client.register(name, "web-7", "10.0.0.7", 80, tags=["eu"]) as registration:
            instance = wardlock.Instance("web-7", "10.0.0.7", 80, "passing", 1, ("eu",), {})
            assert client.instances(name, healthy=True, tag="eu") == (instance,)
            registration.set_health("critical")
            assert client.instances(name, healthy=True) == ()
            eventually(lambda: [each.health for each in cache.get(name, ())] == ["critical"])
        eventually(lambda: not cache)


def test_an_instance_has_its_defaults_or_its_own_fields(client: Client, name: str) -> None:
    plain = client.register(name, "1", "web", 80)
    special = client.register(name, "2", "web", 81, tags=["eu"], weight=0, health="warning", metadata={"a": "b"})
    expected = (
        wardlock.Instance("1", "web", 80, "passing", 1, (), {}),
        wardlock.Instance("2", "web", 81, "warning", 0, ("eu",), {"a": "b"}),
    )
    with plain, special, client.cache_services(name) as cache:
        assert client.instances(name) == cache[name] == expected


def test_a_cache_loads_every_page_and_follows_changes(client: Client, name: str) -> None:
    for start in range(0, 1100, 100):
        client.transact(success=[txn.put(f"{{{name}}}/{index}", index) for index in range(start, start + 100)])
    with client.cache_values(f"{{{name}}}/") as cache:
        assert sorted(entry.value for entry in cache.values()) == list(range(1100))
        client.delete(f"{{{name}}}/0")
        eventually(lambda: len(cache) == 1099)
        assert 0 < cache.age < PATIENCE
    with pytest.raises(wardlock.Closed, match="the cache is closed"):
        len(cache)


def test_a_cache_of_locks(client: Client, name: str) -> None:
    with client.lock(f"{name}/a") as lock, client.cache_locks(name) as cache:
        assert cache[lock.name][0].token == lock.token
        lock.release()
        eventually(lambda: cache == {})


def test_a_watch_resumes_without_skipping(client: Client, name: str) -> None:
    with client.watch(prefix=name, kind="config") as events:
        assert not events.wait(0)
        client.transact(success=[txn.put(f"{name}/a", 1), txn.put(f"{name}/b", 2)])
        seen = {next(events).value}
    with client.watch(prefix=name, since=events.token) as events:
        while seen != {1, 2}:
            assert events.wait(PATIENCE)
            seen.add(next(events).value)


def test_closing_a_watch_ends_its_iteration(client: Client, name: str) -> None:
    with ThreadPoolExecutor() as pool, client.watch(lock=name) as events:
        consumer = pool.submit(list, events)
        assert not events.wait(0.05)
    assert consumer.result() == []
