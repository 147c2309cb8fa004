"""A value comes back as it was stored."""

import asyncio
import copy
import json
import math
import pickle
from typing import Any

import pytest
from support import Relay

from wardlock import Client, Entry, Error, txn

JSON = "application/json"
NOT_PARSED = [b"// c\n{}", b'{"a":1,}', b"\xef\xbb\xbf{}", b"", b"NaN", b"[1e999]", b"9" * 5000, b"\xff"]
PARSED = [b'"a"', b"null", b'{"id":1234567890123456789012}']
RESPELLED = [b'{"max": 5}\n', b'[1.10,"\\u00e9"]', b'"\\ud800"']


def short(data: bytes) -> str:
    return data[:12].hex() or "empty"


@pytest.mark.parametrize("data", NOT_PARSED + PARSED + RESPELLED, ids=short)
def test_an_entry_is_compared_and_copied_exactly(client: Client, name: str, data: bytes) -> None:
    client.put(name, data, content_type=JSON)
    entry = client.get(name)
    assert client.transact(compare=[txn.equals(name, entry)], success=[txn.put(f"{name}/txn", entry)]).succeeded
    client.put(f"{name}/put", entry)
    copies = client.snapshot(f"{name}/").values()
    assert [(each.data, each.content_type) for each in copies] == [(data, JSON)] * 2


@pytest.mark.parametrize("data", NOT_PARSED + PARSED, ids=short)
def test_a_value_with_its_type_is_stored_unchanged(client: Client, name: str, data: bytes) -> None:
    client.put(name, data, content_type=JSON)
    entry = client.get(name)
    assert entry.value == (json.loads(data) if data in PARSED else data)
    assert client.transact(compare=[txn.equals(name, entry.value, entry.content_type)]).succeeded
    client.put(name, entry.value, content_type=entry.content_type)
    assert client.get(name).data == data


def test_white_space_counts_only_in_bytes_and_text(client: Client, name: str) -> None:
    client.put(name, b'{"max": 5}\n', content_type=JSON)
    values = {"max": 5}, '{"max": 5}\n', '{"max":5}', b'{"max":5}'
    assert [client.transact(compare=[txn.equals(name, each)]).succeeded for each in values] == [1, 1, 0, 0]


def test_only_bytes_keep_the_type_of_their_path(client: Client, name: str) -> None:
    client.put(name, [1])
    client.put(name, b"[2]")
    assert client.get(name).value == [2]
    client.transact(success=[txn.put(name, b"[3]")])
    assert client.get(name).value == [3]
    client.put(name, "[4]")
    assert client.get(name).value == "[4]"


@pytest.mark.parametrize("value", [{1, 2}, [math.nan], -math.inf, {"a": [{1: "b"}]}, {None: 1}, "\ud800"], ids=ascii)
def test_what_cannot_be_stored_is_refused(client: Client, value: object) -> None:
    with pytest.raises((TypeError, ValueError), match=r"JSON|surrogates"):
        client.put("refused", value)
    assert client.get("refused") is None


def test_only_a_string_can_have_a_type_other_than_json(client: Client, name: str) -> None:
    with pytest.raises(Error, match="must be a string"):
        client.put(name, [1], content_type="text/plain")


@pytest.mark.parametrize("data", [b"", "é\0".encode(), b"\xff"], ids=short)
def test_the_fields_of_an_event_and_a_raw_call_are_json(client: Client, name: str, data: bytes) -> None:
    with client.watch(config=name) as events:
        since = events.token
        client.put(name, data)
        event = pickle.loads(pickle.dumps(next(events)))
    assert [event.fields] == client.call("GET", f"/watch?config={name}&exact=true&wait=5&since={since}")["events"]


def test_the_calls_and_answers_of_one_message_have_their_own_bytes(client: Client, name: str) -> None:
    async def swap(index: int) -> list[bytes | None]:
        values = {f"{name}/{index}/{part}": bytes([index, part, 0]) * part for part in range(3)}
        await client.transact.aio(success=[txn.put(*item) for item in values.items()])
        compare = [txn.equals(*item) for item in values.items()]
        result = await client.transact.aio(compare=compare, success=map(txn.get, values))
        return [entry.data for entry in result.entries]

    async def main() -> list[list[bytes | None]]:
        return await asyncio.gather(*map(swap, range(20)))

    assert asyncio.run(main()) == [[bytes([index, part, 0]) * part for part in range(3)] for index in range(20)]


def test_a_value_that_is_cut_short_is_an_error(relay: Relay, client: Client, name: str) -> None:
    client.put(name, "whole")
    relay.edit = lambda _, answer: answer | {"attached": 4}
    with Client(relay.url) as reader:
        for read in reader.get, reader.snapshot:
            with pytest.raises(Error, match="cannot read the answer"):
                read(name)


def test_the_largest_text_is_watched_and_copied(client: Client, name: str) -> None:
    with client.watch(config=name) as events:
        client.put(name, b"x" * (1 << 20))
        assert next(events).value == b"x" * (1 << 20)
    assert client.put(name, client.get(name)) == 2


def test_an_event_without_its_value_is_not_empty(relay: Relay, client: Client, name: str) -> None:
    def forget_first(_: Any, answer: Any) -> Any:
        for event in answer["body"]["events"]:
            if event["version"] == 1:
                del event["value"], event["encoding"]
        return answer

    relay.edit = forget_first
    with Client(relay.url) as watcher, watcher.watch(config=name) as events:
        for value in "gone", "":
            client.put(name, value)
        assert [(event.data, event.value) for event in (next(events), next(events))] == [(None, None), (b"", "")]


def test_an_entry_is_plain_data(client: Client, name: str) -> None:
    client.put(name, {"max": 5})
    entry = pickle.loads(pickle.dumps(client.get(name)))
    assert (entry, entry.data) == (Entry(name, {"max": 5}, 1, JSON), b'{"max":5}')
    entry = client.get(name)
    entry.value["max"] += 1
    client.put(name, entry.value)
    assert client.get(name).value == {"max": 6}


def test_a_caller_cannot_change_a_cache_of_values(client: Client, name: str) -> None:
    client.put(name, {"hosts": ["a"]})
    with client.cache_values(name) as cache:
        for entry in cache[name], cache.snapshot()[name], *cache.values(), next(cache.changes())[name]:
            entry.value["hosts"].append("b")
        assert cache[name].value == {"hosts": ["a"]}


def test_a_caller_cannot_change_the_metadata_in_a_cache(client: Client, name: str) -> None:
    metadata = {"zone": "a"}
    with client.lock(name, metadata=metadata), client.register(name, "1", "web", 80, metadata=metadata):
        for load in client.cache_locks, client.cache_services:
            with load(name) as cache:
                with pytest.raises(TypeError, match="cannot be changed"):
                    cache[name][0].metadata["zone"] = "b"
                assert json.dumps(copy.deepcopy(cache[name][0]).metadata) == json.dumps(metadata)
