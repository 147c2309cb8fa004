"""Registrations that come back, the cost of caches, and their changes."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import PATIENCE, Relay, eventually, waiters

import wardlock
from wardlock import Client

UNKNOWN_SESSION = {"status": 404, "body": {"code": "unknown-session"}}
DENIED = {"status": 403, "body": {"code": "access-denied"}}


def session_of(client: Client, registration: wardlock.Registration) -> str:
    return client.call("GET", registration._path)["sessionId"]


def lose_sessions(relay: Relay, registration: wardlock.Registration) -> None:
    """Let the client lose its session and get no other, while the cluster still has the instance."""
    relay.edit = lambda call, answer: answer | (UNKNOWN_SESSION if call["path"].startswith("/sessions") else {})
    eventually(lambda: not registration._listed)


def test_a_registration_outlasts_an_outage_with_its_latest_health(
    relay: Relay, rival: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    events = []
    with Client(relay.url, ttl=3, on_event=events.append) as client:
        with client.register(name, "1", "web", 80, metadata={"zone": "a"}) as registration:
            lose_sessions(relay, registration)
            registration.set_health("warning")
            with pytest.raises(wardlock.Error, match="invalid-field"):
                registration.set_health("fine")
            eventually(lambda: not rival.instances(name))
            assert (registration.state, registration.wait_jeopardy(0)) == ("jeopardy", True)
            relay.edit = lambda _, answer: answer
            eventually(lambda: registration.state == "held")
            assert [(each.health, each.metadata) for each in rival.instances(name)] == [("warning", {"zone": "a"})]
        assert not rival.instances(name)
        eventually(lambda: "is being registered again" in caplog.text and "is registered again" in caplog.text)
    assert "lost" not in [event.kind for event in events]


def test_a_block_is_cancelled_only_when_its_registration_ends_for_good(
    client: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with client.register(name, "1", "web", 80) as registration:
            await client.call.aio("DELETE", f"/sessions/{session_of(client, registration)}")
            await registration.set_health.aio("warning")
            with await client.cache_services.aio(name) as cache:
                async for services in cache.changes():
                    if services:
                        break
            client.register(name, "1", "web", 81).acquire()
            await asyncio.sleep(PATIENCE)

    with pytest.raises(wardlock.LockLost, match="a later registration has replaced it"):
        asyncio.run(main())
    assert [each.port for each in client.instances(name)] == [81]
    assert "not reentrant" not in caplog.text


def test_a_health_that_fails_is_sent_again(relay: Relay, rival: Client, name: str) -> None:
    with Client(relay.url, ttl=600) as client, client.register(name, "1", "web", 80) as registration:
        failures = [{"status": 503, "body": {"code": "disk-full"}}] * 2
        relay.edit = lambda _, answer: answer | (failures.pop() if failures else {})
        with pytest.raises(wardlock.Unavailable):
            registration.set_health("critical")
        eventually(lambda: rival.instances(name)[0].health == "critical")


def test_deregistering_without_a_session_still_removes_the_instance(relay: Relay, rival: Client, name: str) -> None:
    with Client(relay.url, ttl=600) as client:
        registration = client.register(name, "1", "web", 80).acquire()
        relay.edit = lambda call, answer: answer | (UNKNOWN_SESSION if call["method"] != "DELETE" else {})
        registration.set_health("warning")
        registration.release()
        eventually(lambda: not rival.instances(name))


@pytest.mark.parametrize("reason", ["the client is closed", "access-denied"])
def test_a_registration_without_a_session_can_end(relay: Relay, name: str, reason: str) -> None:
    with ThreadPoolExecutor() as pool, Client(relay.url, ttl=3) as client:
        registration = client.register(name, "1", "web", 80).acquire()
        loss = pool.submit(registration.wait_lost)
        lose_sessions(relay, registration)
        if reason == "access-denied":
            relay.edit = lambda call, answer: answer | (DENIED if call["path"].startswith("/services") else {})
        else:
            client.close()
        assert loss.result(PATIENCE)
        with pytest.raises(wardlock.LockLost, match=reason):
            registration.release()


def test_a_registration_ends_with_its_explicit_session(client: Client, name: str) -> None:
    registration = client.session(ttl=3).register(name, "1", "web", 80).acquire()
    client.call("DELETE", f"/sessions/{session_of(client, registration)}")
    assert registration.wait_lost(PATIENCE)


def test_a_refused_registration_leaves_the_earlier_one(client: Client, name: str) -> None:
    with client.register(name, "1", "web", 80) as earlier:
        with pytest.raises(wardlock.Error, match="invalid-field"):
            client.register(name, "1", "web", 0).acquire()
        earlier.set_health("warning")


@pytest.mark.parametrize("ends_session", [False, True])
def test_a_registration_waits_while_another_client_has_its_id(
    wardlock_url: str, rival: Client, name: str, caplog: pytest.LogCaptureFixture, ends_session: bool
) -> None:
    with Client(wardlock_url, ttl=3) as client, client.register(name, "1", "web", 80) as first:
        session = session_of(rival, first)
        with rival.register(name, "1", "web", 81):
            if ends_session:
                rival.call("DELETE", f"/sessions/{session}")
            else:
                first.set_health("warning")
            eventually(lambda: "another client has registered the id" in caplog.text)
            assert (first.state, rival.instances(name)[0].port) == ("jeopardy", 81)
        eventually(lambda: [each.port for each in rival.instances(name)] == [80])


@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_registration_returns_after_a_rollback(wardlock_url: str, rival: Client, name: str, is_noticed: bool) -> None:
    with Client(wardlock_url, ttl=3) as client, client.register(name, "1", "web", 80) as old:
        with rival.register(name, "1", "web", 81):
            assert not is_noticed or old.wait_jeopardy(PATIENCE)
        eventually(lambda: [each.port for each in rival.instances(name)] == [80] and old.state == "held")


@pytest.mark.parametrize("changes_health", [False, True])
def test_an_operators_removal_ends_a_registration(
    wardlock_url: str, rival: Client, name: str, changes_health: bool
) -> None:
    with Client(wardlock_url, ttl=3) as client:
        registration = client.register(name, "1", "web", 80).acquire()
        rival.call("DELETE", registration._path)
        if changes_health:
            with pytest.raises(wardlock.LockLost, match="an operator has removed it"):
                registration.set_health("warning")
        assert registration.wait_lost(PATIENCE)
        assert not rival.instances(name)


def test_a_short_registration_waits_only_for_two_calls(relay: Relay, name: str) -> None:
    relay.edit = lambda call, answer: None if call["method"] == "GET" else answer
    with Client(relay.url, ttl=600) as client, client.register(name, "1", "web", 80):
        pass
    assert [call["method"] for call in relay.items if call.get("path", "").startswith("/services")] == ["PUT", "DELETE"]


def count_bytes(relay: Relay) -> list[int]:
    sizes = []
    relay.edit = lambda _, answer: sizes.append(len(json.dumps(answer))) or answer
    return sizes


def test_a_change_costs_a_service_cache_about_its_own_size(relay: Relay, client: Client, name: str) -> None:
    def register(id: int, zone: str = "a") -> wardlock.Request[wardlock.Registration]:
        return client.register(name, f"web/{id}", "web", 80, metadata={"zone": zone})

    async def register_many() -> None:
        await asyncio.gather(*(register(id).acquire.aio() for id in range(100)))

    def catch_up() -> None:
        instances = client.instances(name)
        while cache.get(name) != instances:
            assert changes.wait(PATIENCE)
            next(changes)

    with Client(relay.url) as watcher, watcher.cache_services(name) as cache:
        changes = cache.changes()
        asyncio.run(register_many())
        catch_up()
        sizes = count_bytes(relay)
        with register(100) as added:
            catch_up()
            added.set_health("critical")
            catch_up()
            register(7, "b").acquire()
            catch_up()
        catch_up()
        assert sum(sizes) < 10_000


def test_a_service_cache_ignores_events_that_its_reads_include(relay: Relay, client: Client, name: str) -> None:
    def list_with_old_token(call: Any, answer: Any) -> Any:
        paths.append(call["path"].partition("?")[0])
        if call["path"].startswith("/services?"):
            answer["body"]["token"] = token
        return answer

    token, paths = client.watch(prefix=name, kind="service").token, []
    for id in "gone", "back":
        with client.register(name, id, "web", 80) as registration:
            registration.set_health("critical")
    relay.edit = list_with_old_token
    with client.register(name, "back", "web", 81), Client(relay.url) as watcher, watcher.cache_services(name) as cache:
        eventually(lambda: cache._table.updates > 1)
        assert cache == {name: client.instances(name)}
        assert not [path for path in paths if path.endswith("/back")]


def test_a_lock_cache_does_not_read_a_long_queue(relay: Relay, wardlock_url: str, client: Client, name: str) -> None:
    lock = client.lock(name).acquire()
    with ThreadPoolExecutor(48) as pool, Client(wardlock_url) as a, Client(wardlock_url) as b, Client(relay.url) as c:
        for waiter in [a, b, c] * 16:
            pool.submit(waiter.lock(name, metadata={"padding": "x" * 500}).acquire)
        eventually(lambda: waiters(client, name) == 48)
        cache = c.cache_locks(name)
        sizes = count_bytes(relay)
        lock.release()
        eventually(lambda: cache.get(name) == client.holders(name))
        assert sum(sizes) < len(json.dumps(client.call("GET", f"/locks/{name}?forecast=false"))) / 2


def test_a_slow_consumer_gets_the_latest_change(client: Client, name: str) -> None:
    with ThreadPoolExecutor() as pool:
        with client.cache_values(name) as cache:
            changes = cache.changes()
            assert (next(changes), changes.wait(0)) == ({}, False)
            for value in range(5):
                client.put(name, value)
            eventually(lambda: name in cache and cache[name].value == 4)
            assert next(changes)[name].value == 4
            rest = pool.submit(list, changes)
        rest.result(PATIENCE)

        changes = client.cache_locks(name).changes()
        next(changes)
        waiting = pool.submit(next, changes)
        client.close()
        assert isinstance(waiting.exception(PATIENCE), wardlock.Closed)
