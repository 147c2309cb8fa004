"""Wrong input, wrong gateways, and use after close."""

import contextlib
import json
import pickle
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from support import PATIENCE, eventually, split, waiters
from websockets.http11 import Request, Response
from websockets.sync.server import ServerConnection, serve

import wardlock
from wardlock import Client
from wardlock._call import Call
from wardlock.testing import dev_cluster

NO_VALUE = {"status": 404, "body": {"code": "no-such-path"}}


@contextlib.contextmanager
def gateway(answer: Callable[[dict[str, Any]], dict[str, Any]] = lambda _: NO_VALUE, **options: Any) -> Iterator[str]:
    """Run a mock that answers each call with a function, and give its URL."""

    def handle(connection: ServerConnection) -> None:
        for message in connection:
            connection.send(json.dumps([{"id": call["id"], **answer(call)} for call, _ in split(message)]))

    with serve(handle, "127.0.0.1", 0, **options) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"{'https' if 'ssl' in options else 'http'}://127.0.0.1:{server.socket.getsockname()[1]}"


def test_no_gateway(dead_address: str) -> None:
    with Client(dead_address, timeout=1) as client, pytest.raises(wardlock.Unavailable, match=dead_address):
        client.lock("a").acquire()


def test_the_next_address_is_tried(dead_address: str, wardlock_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WARDLOCK_SERVER", f"{dead_address}, {wardlock_url}/")
    with Client(in_order=True) as client:
        assert client.get("nothing") is None


def test_an_address_without_a_socket() -> None:
    socketless = gateway(process_request=lambda connection, _: connection.respond(404, "Not Found"))
    with socketless as url, Client(url) as client, pytest.raises(wardlock.NoSocket, match="does not pass WebSockets"):
        client.lock("a").acquire()


def test_certificates(tmp_path: Path, wardlock_binary: str) -> None:
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    for directory in ours, theirs:
        arguments = ["certs", "--dir", directory, "--node", "1=127.0.0.1", "--client"]
        subprocess.run([wardlock_binary, *arguments], check=True)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ours / "ca.pem")
    context.load_cert_chain(ours / "node-1.pem", ours / "node-1.key")
    context.verify_mode = ssl.CERT_REQUIRED
    with gateway(ssl=context) as url, Client(url, certs=tmp_path / "certs") as client:
        with pytest.raises(wardlock.TLSError, match=r"cannot load .*certs/ca\.pem"):
            client.get("a")
        theirs.rename(tmp_path / "certs")
        with pytest.raises(wardlock.TLSError, match="certificate verify failed"):
            client.get("a")
        (ours / "ca.pem").replace(tmp_path / "certs" / "ca.pem")
        with pytest.raises(wardlock.TLSError, match="alert"):
            client.get("a")
        for file in ours.iterdir():
            file.replace(tmp_path / "certs" / file.name)
        assert client.get("a") is None


def test_the_token_file_is_read_again(tmp_path: Path) -> None:
    def authenticate(connection: ServerConnection, request: Request) -> Response | None:
        valid = request.headers["Authorization"] == "Bearer new"
        return None if valid else connection.respond(401, '{"code": "credential-expired"}')

    file = tmp_path / "token"
    with gateway(process_request=authenticate) as url, Client(url, token_file=file) as client:
        with pytest.raises(wardlock.AuthError, match="cannot read the token"):
            client.get("a")
        file.write_text("old")
        with pytest.raises(wardlock.AuthError, match="credential-expired"):
            client.get("a")
        file.write_bytes(b"\xef\xbb\xbfnew\r\n")
        assert client.get("a") is None


@pytest.mark.parametrize(
    ("status", "code", "retried"),
    [(503, "unavailable", True), (504, "outcome-unknown", True), (503, "disk-full", False)],
)
def test_retries_are_the_same_request(status: int, code: str, retried: bool) -> None:
    keys = []

    def refuse(call: dict[str, Any]) -> dict[str, Any]:
        keys.append(call.get("key"))
        return {"status": status, "body": {"code": code}}

    with gateway(refuse) as url, Client(url, timeout=1.5) as client, pytest.raises(wardlock.Error) as failure:
        client.put("a", "b")
    assert (len(keys) > 1, len(set(keys) - {None})) == (retried, 1)
    # The time can run out while an attempt is in flight.
    assert failure.value.code in ({code, "outcome-unknown"} if retried else {code})


def test_a_break_is_not_repeated() -> None:
    calls = []

    def time_out(call: dict[str, Any]) -> dict[str, Any]:
        calls.append(call)
        return {"status": 504, "body": {"code": "outcome-unknown"}}

    with gateway(time_out) as url, Client(url) as client, pytest.raises(wardlock.OutcomeUnknown):
        client.call("POST", "/locks/a/break", {"reason": "test"})
    assert len(calls) == 1


def test_close_ends_guards_waits_and_later_calls(client: Client, rival: Client, name: str) -> None:
    lock, cache, events = client.lock(name).acquire(), client.cache_values(name), client.watch(config=name)
    with ThreadPoolExecutor(32) as pool:
        calls = [pool.submit(client.lock(name).acquire) for _ in range(20)] + [pool.submit(next, events)]
        loss = pool.submit(lock.wait_lost)
        eventually(lambda: waiters(rival, name) == 16)
        client.close()
        assert [type(call.exception(PATIENCE)) for call in calls] == [wardlock.Closed] * 21
        assert loss.result(PATIENCE)
    eventually(lambda: waiters(rival, name) == 0)
    assert [holder.token for holder in rival.holders(name)] == [lock.token]
    client.close()
    assert lock.wait_lost()
    for use in lock.check, lock.renew, lock.release:
        with pytest.raises(wardlock.LockLost, match="the client is closed"):
            use()
    assert not rival.holders(name)
    for use in client.lock(name).acquire, client.paths, client.session, cache.snapshot, events.wait:
        with pytest.raises(wardlock.Closed, match="the client is closed"):
            use()


def test_close_ends_the_thread(wardlock_url: str) -> None:
    before = set(threading.enumerate())
    with Client(wardlock_url) as client:
        client.lock("thread").acquire().release()
    eventually(lambda: set(threading.enumerate()) <= before)


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda _: Client("wl1:7400"), "is not the URL of a gateway"),
        (lambda _: Client(ttl=0.5), "between 1 second and 24 hours"),
        (lambda client: client.lock(""), "must not be empty"),
        (lambda client: client.lock(42), "must be a string"),
        (lambda client: client.lock("a", wait=-1), "wait must be at least 0"),
        (lambda client: client.lock("a", wait="5s"), "wait must be a number of seconds"),
        (lambda client: client.lock("a", mode="shared", permits=2), "takes no mode"),
        (lambda client: client.lock("a", priority="high"), "priority must be an integer"),
        (lambda client: client.lock("a", mode="read").acquire(), "mode"),
        (lambda client: client.lock("a", metadata={"a": object()}).acquire(), "not JSON serializable"),
        (lambda client: client.lock_all("ab"), "not one string"),
        (lambda client: client.put("a", None), "delete the path"),
        (lambda client: client.watch(), "name something to watch"),
        (lambda client: next(client.watch(prefix="", since="nonsense")), "invalid-token"),
    ],
)
def test_wrong_input(client: Client, mistake: Callable[[Client], object], message: str) -> None:
    with pytest.raises((TypeError, ValueError, wardlock.Error), match=message):
        mistake(client)


def test_an_error_crosses_process_boundaries() -> None:
    error = pickle.loads(pickle.dumps(wardlock.NotAcquired("taken", "wait-timeout", {"holderCount": 1})))
    assert (str(error), error.code, error.problem) == ("taken", "wait-timeout", {"holderCount": 1})


def test_the_fixture_names_a_missing_program(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WARDLOCK_BINARY", "/nowhere/wardlock")
    with pytest.raises(RuntimeError, match="cannot find the program '/nowhere/wardlock'"), dev_cluster():
        pass


def test_an_unanswered_registration_is_not_repeated_over_a_successor(client: Client, rival: Client) -> None:
    first = client.register("succeeded", "1", "10.0.0.1", 80).acquire()
    first._unanswered.append(Call("PUT", first._path, first._instance, key="never-arrived"))
    with rival.register("succeeded", "1", "10.0.0.2", 80):
        first.release()
        assert client.call("GET", first._path)["address"] == "10.0.0.2"
