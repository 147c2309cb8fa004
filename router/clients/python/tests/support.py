"""Helpers of the tests."""

import subprocess
import time
from collections.abc import Callable

import wardlock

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
