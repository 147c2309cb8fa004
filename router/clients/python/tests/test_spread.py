"""The choice of a gateway, and planned closes."""

import contextlib
import json
import logging
import random
import threading
import time
from collections.abc import Callable, Iterator

import pytest
from support import Relay, eventually
from websockets.exceptions import ConnectionClosed
from websockets.frames import CloseCode
from websockets.sync.server import ServerConnection, serve

import wardlock
from wardlock import Client
from wardlock._order import Order

PLANNED, BROKEN = CloseCode.GOING_AWAY, CloseCode.INTERNAL_ERROR


class Gateways(contextlib.ExitStack):
    """Three mocks that answer with their index. The path `/only/INDEX` breaks the connection to the others."""

    def __init__(self) -> None:
        super().__init__()
        self.closes: list[CloseCode] = []
        """The next calls end their connections with these codes."""
        self.user_agents: list[str] = []
        self.urls = [self._start(index) for index in range(3)]

    def _start(self, index: int) -> str:
        def handle(connection: ServerConnection) -> None:
            self.user_agents.append(connection.request.headers["User-Agent"])
            with contextlib.suppress(ConnectionClosed):
                for call in (call for message in connection for call in json.loads(message) if "path" in call):
                    if self.closes:
                        connection.close(self.closes.pop())
                    elif call["path"] not in ("/", f"/only/{index}"):
                        connection.close(BROKEN)
                    connection.send(json.dumps([{"id": call["id"], "status": 200, "body": {"index": index}}]))

        server = self.enter_context(serve(handle, "127.0.0.1", 0))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return f"http://127.0.0.1:{server.socket.getsockname()[1]}"


@pytest.fixture
def gateways() -> Iterator[Gateways]:
    with Gateways() as gateways:
        yield gateways


@pytest.mark.parametrize(
    ("variable", "in_order", "used"),
    [("", None, {0, 1, 2}), (" LISTED\n", None, {0}), ("listed", False, {0, 1, 2}), ("random", True, {0})],
)
def test_clients_spread_unless_they_keep_the_listed_order(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch, variable: str, in_order: bool | None, used: set[int]
) -> None:
    monkeypatch.setenv("WARDLOCK_SERVER_ORDER", variable)
    indexes = set()
    for _ in range(50):
        random.seed(0)
        with Client(gateways.urls, in_order=in_order) as client:
            indexes.add(client.call("GET", "/")["index"])
    assert indexes == used
    assert set(gateways.user_agents) == {"wardlock-python"}


def test_an_unknown_order_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WARDLOCK_SERVER_ORDER", "nearest")
    with pytest.raises(ValueError, match="WARDLOCK_SERVER_ORDER must be 'random' or 'listed', not 'nearest'"):
        Client()


def test_the_addresses_of_a_host_are_shuffled_with_the_failed_one_last() -> None:
    order = Order(["host", "other"], in_order=True)
    order.record_failure("other", "b")
    order.record_failure("host", "a")
    assert {"".join(order.hosts("host", ["a", "b", "c"])) for _ in range(100)} == {"bca", "cba"}


def test_only_a_gateway_that_has_just_failed_comes_last(gateways: Gateways) -> None:
    with Client(gateways.urls, in_order=True) as client:
        indexes = [client.call("GET", "/")["index"]]
        for code in PLANNED, BROKEN, BROKEN, BROKEN, PLANNED:
            gateways.closes.append(code)
            indexes.append(client.call("GET", "/")["index"])
        assert indexes == [0, 0, 1, 0, 1, 0]
        assert client.call("GET", "/only/2")["index"] == 2


def test_a_planned_close_is_no_failure(gateways: Gateways, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "wardlock")
    events = []
    with Client(gateways.urls, on_event=events.append) as client:
        client.call("GET", "/")
        gateways.closes.append(PLANNED)
        client.call("PUT", "/", {})
        eventually(lambda: len(events) > 1)
    assert [event.kind for event in events] == ["connected", "connected"]
    assert not [record for record in caplog.records if record.name == "wardlock"]


def test_a_gateway_that_closes_each_socket_is_not_flooded(gateways: Gateways) -> None:
    gateways.closes += [PLANNED] * 1000
    start = time.monotonic()
    with Client(gateways.urls[0], timeout=0.5) as client, pytest.raises(wardlock.Unavailable):
        client.call("GET", "/")
    assert len(gateways.user_agents) <= 1 + (time.monotonic() - start) / 0.01


def test_a_client_moves_only_when_it_has_a_connection_that_works(relay: Relay, name: str) -> None:
    def ask_until(condition: Callable[[], object]) -> None:
        eventually(lambda: condition() or relay.connections[0].send('[{"id":null,"move":true}]'))

    def drains() -> int:
        return sum("drain" in item for item in relay.items)

    events = []
    with Client(relay.url, ttl=600, on_event=events.append) as client, client.lock(name):
        relay.edit = lambda call, answer: answer | ({"status": 503} if call["path"] == "/readyz" else {})
        ask_until(lambda: relay.paths.count("/readyz") > 1)
        assert (drains(), len(client.holders(name))) == (0, 1)
        relay.edit = lambda _, answer: answer
        ask_until(drains)
        opened = len(relay.connections)
        relay.connections[0].close(PLANNED)
        assert (len(client.holders(name)), len(relay.connections)) == (1, opened)
    assert [event.kind for event in events] == ["connected", "waited", "connected", "released"]


def test_a_watch_that_the_gateway_ends_goes_on_without_its_consumer(relay: Relay, name: str) -> None:
    relay.edit = lambda _, answer: answer | ({"more": False} if len(relay.paths) == 1 else {})
    with Client(relay.url) as client, client.watch(config=name):
        eventually(lambda: len(relay.paths) == 2)
