"""Calls with several answers: watches, snapshots, and the updates of caches."""

import json
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import PATIENCE, Relay, eventually

import wardlock
from wardlock import Client, txn
from wardlock._table import Table

LARGE = 300_000
"""A value of this size fills a part of a snapshot."""


def put_all(client: Client, name: str, letter: str) -> None:
    client.transact(success=[txn.put(f"{name}/{index}", letter * LARGE) for index in range(3)])


def letters(entries: dict[str, wardlock.Entry]) -> str:
    return "".join(entry.value[0] for entry in entries.values())


def replace_once(relay: Relay, condition: Callable[[Any], object], replacement: dict[str, object]) -> None:
    """End the first call with a matching answer by another answer."""
    ended = []

    def edit(_: Any, answer: Any) -> Any:
        if not ended and condition(answer["body"]):
            ended.append(answer["id"])
            return {"id": answer["id"], **replacement}
        return None if answer["id"] in ended else answer

    relay.edit = edit


def problem(status: int, code: str) -> dict[str, object]:
    return {"status": status, "body": {"code": code}}


def test_a_watch_continues_from_a_snapshot(client: Client, name: str) -> None:
    put_all(client, name, "a")
    snapshot = client.snapshot(name)
    assert (letters(snapshot), list(snapshot)) == ("aaa", client.paths(name))
    client.put(name, "later")
    with client.watch(prefix=name, since=snapshot.token) as events:
        assert next(events).value == "later"


def test_a_snapshot_that_is_cut_off_starts_again(relay: Relay, client: Client, name: str) -> None:
    put_all(client, name, "a")
    replace_once(relay, lambda body: "token" in body and client.delete(f"{name}/0"), problem(503, "unavailable"))
    with Client(relay.url) as reader:
        assert list(reader.snapshot(name)) == [f"{name}/1", f"{name}/2"]


def test_an_update_that_is_cut_off_is_not_shown(relay: Relay, client: Client, name: str) -> None:
    put_all(client, name, "a")
    with Client(relay.url) as reader, reader.cache_values(name) as cache:
        changes, withheld = cache.changes(), []
        next(changes)

        def withhold_the_end(_: Any, answer: Any) -> Any:
            if withheld or (answer["body"].get("token") and answer["body"].get("paths")):
                return withheld.append(answer)
            return answer

        relay.edit = withhold_the_end
        put_all(client, name, "b")
        eventually(lambda: withheld)
        assert (changes.wait(0.2), letters(cache.snapshot())) == (False, "aaa")
        relay.edit = lambda call, answer: answer if "since=" in call["path"] else None
        relay.connections[0].close(1001)
        assert letters(next(changes)) == "bbb"
        assert [path.partition("?")[0] for path in relay.paths] == ["/config:snapshot"] * 2


@pytest.mark.parametrize(("status", "continues"), [(401, False), (403, False), (503, True), (500, True)])
def test_a_cache_loads_again_only_after_a_refusal(
    relay: Relay, client: Client, name: str, status: int, continues: bool
) -> None:
    with Client(relay.url) as reader, reader.cache_values(name) as cache:
        replace_once(relay, lambda body: body["paths"], problem(status, "any"))
        client.put(name, 1)
        eventually(lambda: name in cache)
        assert ("since=" in relay.paths[-1]) == continues


def test_an_empty_update_only_lowers_the_age(client: Client, name: str) -> None:
    with client.cache_values(name) as values, client.cache_locks(name) as locks:
        tables = values._table, locks._table
        loaded = [table.complete_at for table in tables]
        eventually(lambda: all(table.complete_at > at + 1 for table, at in zip(tables, loaded, strict=True)))
        assert [table.updates for table in tables] == [1, 1]


def test_another_thread_sees_only_whole_updates() -> None:
    def move() -> None:
        for step in range(5000):
            table.apply({f"{step}/{index}": None for index in range(8)} | state(step + 1))

    def state(step: int) -> dict[str, int]:
        return {f"{step}/{index}": step for index in range(8)}

    table, interval = Table[int](), sys.getswitchinterval()
    table.replace(state(0))
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor() as pool:
            moving = pool.submit(move)
            while not moving.done():
                seen = table.copy()
                assert (seen, table.size) == (state(min(seen.values())), 8)
    finally:
        sys.setswitchinterval(interval)
    assert table.copy() == state(5000)


def test_a_slow_consumer_holds_little_and_misses_nothing(
    relay: Relay, client: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wardlock._feed.MAX_BYTES", 5000)
    with Client(relay.url) as watcher, watcher.watch(config=name) as events:
        for _ in range(40):
            client.put(name, "x" * 1000)
        eventually(lambda: relay.abandoned)
        assert watcher.get(name).version == 40
        assert sum(len(page.events) for page in events._feed._pages) < 40
        assert [next(events).version for _ in range(40)] == list(range(1, 41))


def test_a_new_watch_has_a_token_from_before_its_first_event(relay: Relay, name: str) -> None:
    def add_a_page(_: Any, answer: Any) -> None:
        event = {"event": "deleted", "kind": "config", "name": name}
        later = answer | {"body": {"events": [event], "next": "later"}}
        starts.append(answer["body"]["next"])
        relay.connections[0].send(json.dumps([answer, later]))

    starts, relay.edit = [], add_a_page
    with Client(relay.url) as watcher, watcher.watch(config=name) as events:
        assert events.wait(PATIENCE)
        assert events.token == starts[0]


def test_an_event_that_has_arrived_is_taken_without_the_io_thread(
    client: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with client.watch(config=name) as events:
        before = events.token
        client.put(name, 1)
        eventually(lambda: events._page.items)
        assert events.token == before
        with monkeypatch.context() as patch:
            patch.setattr(client._runner, "call", None)
            assert next(events).value == 1
        assert events.token != before


def test_a_silent_call_is_made_again(relay: Relay, client: Client, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wardlock._call.SILENCE", 0.5)
    with Client(relay.url) as watcher, watcher.watch(config=name) as events:
        relay.edit = lambda call, answer: answer if "since=" in call["path"] else None
        client.put(name, 1)
        assert events.wait(PATIENCE)
        assert next(events).value == 1
        assert len(relay.connections) > 1


def test_a_watch_has_its_new_position_when_it_reports_a_restore(relay: Relay, client: Client, name: str) -> None:
    with Client(relay.url) as watcher, watcher.watch(config=name) as events:
        replace_once(relay, lambda body: body["events"], problem(410, "restored"))
        client.put(name, "before")
        with pytest.raises(wardlock.Gap, match="restored"):
            next(events)
        client.put(name, "after")
        assert next(events).value == "after"


def test_closed_and_dropped_streams_leave_nothing(relay: Relay, name: str) -> None:
    with Client(relay.url) as client:
        client.watch(config=name).close()
        client.watch(config=name)
        client.cache_values(name).close()
        with client.cache_locks(name):
            eventually(lambda: "confirm=true" in relay.paths[-1])
        with pytest.raises(wardlock.Error, match="several answers"):
            client.call("GET", "/watch?prefix=")
        eventually(lambda: len(relay.abandoned) == 5)
        assert not client._link._open
