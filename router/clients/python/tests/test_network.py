"""Proxies, host names, silent gateways, and answers that cannot be read."""

import asyncio
import json
import socket
import sys
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import pytest
from support import PATIENCE, Python, Relay, eventually, output

import wardlock
from wardlock import Client


@pytest.fixture
def silent() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"http://127.0.0.1:{server.getsockname()[1]}"


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """Replace the name service."""
    monkeypatch.setenv("NO_PROXY", "*")
    table = {name: ["127.0.0.1"] for name in ("127.0.0.1", "localhost", "gateway.test")}

    def look_up(name: str, port: int, *_: object) -> list[Any]:
        if name not in table:
            raise socket.gaierror("unknown name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, port)) for host in table[name]]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return table


def test_only_other_hosts_go_through_a_proxy(
    wardlock_url: str, dead_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for variable, value in ("HTTP_PROXY", dead_address), ("NO_PROXY", ""), ("no_proxy", ""):
        monkeypatch.setenv(variable, value)
    for host in "127.0.0.1", "localhost":
        with Client(wardlock_url.replace("127.0.0.1", host)) as client:
            assert client.get("absent") is None
    with Client("http://remote.test", ttl=1, timeout=0.2) as client:

        def blames_the_proxy() -> bool:
            with pytest.raises(wardlock.Unavailable) as failure:
                client.get("absent")
            return "proxy" in str(failure.value)

        eventually(blames_the_proxy)


@pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback addresses")
def test_silent_addresses_of_a_host_are_passed(wardlock_url: str, hosts: dict[str, list[str]]) -> None:
    port = urlsplit(wardlock_url).port
    hosts["gateway.test"] = ["127.0.0.2", "127.0.0.3", "127.0.0.1"]
    with (
        socket.create_server(("127.0.0.2", port)),
        socket.create_server(("127.0.0.3", port)),
        Client(f"http://gateway.test:{port}") as client,
    ):
        assert client.get("absent") is None


@pytest.mark.long
def test_a_blocked_client_does_not_blame_the_gateway(wardlock_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("websockets.client.generate_key", lambda: time.sleep(5.1) or "A" * 22 + "==")
    with Client(wardlock_url) as client:
        assert client.get("absent") is None


def test_a_wait_ends_in_time_without_a_connection(silent: str) -> None:
    async def main() -> list[object]:
        request = client.lock("a", wait=0.1)
        return await asyncio.gather(*(request.acquire.aio() for _ in range(40)), return_exceptions=True)

    with Client(silent) as client:
        start = time.monotonic()
        assert {type(error) for error in asyncio.run(main())} == {wardlock.Unavailable}
        assert time.monotonic() - start < 4.9


@pytest.mark.parametrize("path", ["sessions", "acquire"])
def test_a_wait_ends_in_time_without_an_answer(relay: Relay, rival: Client, name: str, path: str) -> None:
    with Client(relay.url, ttl=600) as client:
        if path == "acquire":
            client.lock(f"{name}/first").acquire()
        relay.edit = lambda call, answer: None if call["path"].endswith(path) else answer
        start = time.monotonic()
        with pytest.raises(wardlock.Error) as failure:
            client.lock(name, wait=0.1).acquire()
        assert time.monotonic() - start < 5.9
        assert failure.value.code == "unavailable"
        eventually(lambda: not rival.holders(name))


def test_a_change_is_not_sent_again_when_its_key_may_be_forgotten(
    relay: Relay, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wardlock._call.RESEND_LIMIT", 0.2)
    relay.edit = lambda _, answer: {"id": answer["id"], "status": 504, "body": {"code": "outcome-unknown"}}
    with Client(relay.url) as client, pytest.raises(wardlock.OutcomeUnknown, match="too late"):
        client.put(name, 1)


@pytest.mark.parametrize(
    "text",
    [b"[" * 200_000 + b"]" * 200_000, b'{"value":' * 90_000 + rb'"]\"}\\"' + b"}" * 90_000, b"9" * 5000],
    ids=["arrays", "objects", "digits"],
)
def test_json_that_python_cannot_parse_harms_nothing(client: Client, name: str, text: bytes) -> None:
    plain = {"value": ["]", '{"value":[', "\\"]}
    with client.lock(name), client.watch(prefix=name, kind="config") as events:
        client.put(f"{name}/odd", text, content_type="application/json")
        client.put(f"{name}/plain", plain)
        both = client.transact(success=[wardlock.txn.get(f"{name}/odd"), wardlock.txn.get(f"{name}/plain")])
        assert [entry.value for entry in both.entries] == [text, plain]
        assert client.call("GET", f"/config/{name}/odd")["encoding"] == "base64"
        assert plain in [next(events).value, next(events).value]
        with client.cache_values(name) as cache:
            assert cache[f"{name}/odd"].value == text


def test_deep_json_does_not_overflow_the_stack(python: Python) -> None:
    script = """
import sys, wardlock
sys.setrecursionlimit(10**7)
client = wardlock.Client()
client.put("deep", b"[" * 300_000 + b"]" * 300_000, content_type="application/json")
print(len(client.get("deep").value))
"""
    assert output(python("-c", script)) == ["600000"]


@pytest.mark.parametrize("damage", [{"status": "ok"}, {"body": {}}, {"status": 409, "body": [1]}])
def test_a_malformed_answer_fails_only_its_call(relay: Relay, name: str, damage: dict[str, object]) -> None:
    with Client(relay.url, ttl=600) as client, client.lock(f"{name}/other"):
        damages = [damage]
        relay.edit = lambda _, answer: answer | (damages.pop() if damages else {})
        with pytest.raises(wardlock.Error, match="cannot read the answer"):
            client.lock(name).acquire()
        client.lock(name, wait=PATIENCE).acquire()


def test_a_message_can_come_in_fragments(relay: Relay, name: str) -> None:
    def fragment(_: Any, answer: Any) -> None:
        message = json.dumps([answer])
        relay.connections[0].send([message[:5], message[5:]])

    relay.edit = fragment
    with Client(relay.url) as client:
        assert client.put(name, 1) == 1
    assert len(relay.connections) == 1


def test_a_malformed_message_ends_its_connection(relay: Relay, name: str) -> None:
    relay.edit = lambda _, answer: answer if len(relay.connections) > 1 else relay.connections[0].send("{")
    with Client(relay.url, timeout=4) as client:
        assert client.put(name, 1) == 1


def test_a_failed_keep_alive_is_repeated(relay: Relay, name: str) -> None:
    keep_alives = []

    def fail_once(call: Any, answer: Any) -> Any:
        if call["path"].endswith("keepalive"):
            keep_alives.append(call)
            return answer | {"status": 500} if len(keep_alives) == 1 else answer
        return answer

    relay.edit = fail_once
    with Client(relay.url, ttl=6) as client, client.lock(name) as lock:
        eventually(lambda: len(keep_alives) > 1 or lock.lost)


def test_a_release_returns_without_an_answer(relay: Relay, name: str) -> None:
    with Client(relay.url, ttl=600) as client:
        lock = client.lock(name).acquire()
        relay.edit, client._link.timeout = lambda *_: None, 0.2
        asyncio.run(asyncio.wait_for(lock.release.aio(), PATIENCE))
        assert lock.lost
