"""Helpers of the tests."""

import contextlib
import io
import json
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect
from websockets.sync.server import ServerConnection, serve

import wardlock

EXAMPLES = Path(__file__).parent.parent / "examples"
PATIENCE = 60
Python = Callable[..., subprocess.Popen[str]]


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition has not become true"
        time.sleep(0.02)


def waiters(client: wardlock.Client, name: str) -> int:
    return client.call("GET", f"/locks/{name}")["queueLength"]


def break_lock(client: wardlock.Client, name: str) -> None:
    client.call("POST", f"/locks/{name}/break", {"reason": "a test"})


def output(process: subprocess.Popen[str]) -> list[str]:
    return process.communicate(timeout=3 * PATIENCE)[0].splitlines()


def split(message: str | bytes) -> list[tuple[Any, bytes]]:
    """Return the calls or answers of a message, each with its attached bytes."""
    array, _, rest = (message.encode() if isinstance(message, str) else message).partition(b"\0")
    attached = io.BytesIO(rest)
    return [(each, attached.read(each.get("attached", 0))) for each in json.loads(array)]


def join(answers: list[tuple[Any, bytes]]) -> str | bytes:
    """Make a message as a gateway does. An answer that has lost its field `attached` also loses its bytes."""
    array = json.dumps([answer for answer, _ in answers])
    attached = b"".join(data for answer, data in answers if "attached" in answer)
    return array.encode() + b"\0" + attached if attached else array


class Relay(contextlib.ExitStack):
    """Stands in front of a gateway. `edit(call, answer)` returns the answer that the client gets, or `None`."""

    def __init__(self, gateway: str) -> None:
        super().__init__()
        self.edit: Callable[[Any, Any], Any] = lambda _, answer: answer
        self.connections: list[ServerConnection] = []
        self.paths: list[str] = []
        self.abandoned: list[int] = []
        self.items: list[Any] = []
        self.passes: Callable[[Any], bool] = lambda _: True
        """Whether a message with this call reaches the gateway."""
        self._gateway = f"ws{gateway[4:]}/api/v1/socket"
        server = self.enter_context(serve(self._serve, "127.0.0.1", 0, ping_interval=None))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.url = f"http://127.0.0.1:{server.socket.getsockname()[1]}"

    def _serve(self, client: ServerConnection) -> None:
        self.connections.append(client)
        calls = {}

        def answer() -> None:
            with contextlib.suppress(ConnectionClosed):
                for message in gateway:
                    answers = [(each, data) for each, data in split(message) if each["id"] in calls]
                    edited = [(self.edit(calls[each["id"]], each), data) for each, data in answers]
                    client.send(join([(each, data) for each, data in edited if each]))

        with connect(self._gateway, proxy=None, max_size=None) as gateway, contextlib.suppress(ConnectionClosed):
            threading.Thread(target=answer, daemon=True).start()
            for message in client:
                items = [item for item, _ in split(message)]
                self.items += items
                for call in items:
                    if "path" in call:
                        calls[call["id"]] = call
                        self.paths.append(call["path"])
                    elif "abandon" in call:
                        self.abandoned.append(call["id"])
                if all(self.passes(call) for call in items if "path" in call):
                    gateway.send(message)
