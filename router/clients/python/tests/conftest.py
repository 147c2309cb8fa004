"""The fixtures beyond those of the package's own plugin."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest
from support import PATIENCE, Relay

import wardlock


@pytest.fixture
def client(wardlock_url: str) -> Iterator[wardlock.Client]:
    """Give a client whose TTL is so long that no test passes because a session has expired."""
    client = wardlock.Client(wardlock_url, client_id="alice", ttl=600)
    yield client
    client._runner.call(lambda: client._core.end(is_alone=True), cleanup=True)


@pytest.fixture
def rival(wardlock_client: wardlock.Client) -> wardlock.Client:
    return wardlock_client


@pytest.fixture
def wardlock_binary() -> str:
    return os.environ.get("WARDLOCK_BINARY", "wardlock")


@pytest.fixture
def dead_address() -> Iterator[str]:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture
def relay(wardlock_url: str) -> Iterator[Relay]:
    with Relay(wardlock_url) as relay:
        yield relay


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """Give a name that no other test uses."""
    return f"tests/{request.node.name.replace('[', '/').rstrip(']')}"


@pytest.fixture
def python(wardlock_url: str) -> Iterator[Callable[..., subprocess.Popen[str]]]:
    """Give a function that starts an interpreter, with `WARDLOCK_SERVER` set and its output in a pipe."""
    processes: list[subprocess.Popen[str]] = []

    def start(*arguments: object) -> subprocess.Popen[str]:
        # A shell ignores SIGINT in background jobs, and children would inherit that.
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        process = subprocess.Popen(
            [sys.executable, "-u", "-W", "ignore::DeprecationWarning", *map(str, arguments)],
            env={**os.environ, "WARDLOCK_SERVER": wardlock_url},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        signal.signal(signal.SIGINT, previous)
        processes.append(process)
        return process

    yield start
    for process in processes:
        with process:
            process.kill()


@pytest.fixture
def slow_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let tries and short waits get their answers however long the machine takes."""
    monkeypatch.setattr("wardlock._link.WAIT_GRACE", PATIENCE, raising=False)
    monkeypatch.setattr("wardlock._link.TRY_TIMEOUT", PATIENCE, raising=False)
