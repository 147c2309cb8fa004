"""The fixtures `wardlock_url` and `wardlock_client`, which pytest finds once this package is installed."""

import contextlib
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from . import Client
from ._call import query
from ._settings import variable
from .testing import dev_cluster


@pytest.fixture(scope="session")
def wardlock_url(_wardlock_cluster: tuple[str, Client]) -> str:
    """Give the URL of a `wardlock dev` cluster that all tests share.

    After each test that uses it, the configuration values are as they were before, and the test's jobs are due again.
    """
    return _wardlock_cluster[0]


@pytest.fixture
def wardlock_client(wardlock_url: str) -> Iterator[Client]:
    """Give a client of that cluster. Its locks and registrations end with the test."""
    client = Client(wardlock_url)
    yield client
    client._runner.call(lambda: client._core.end(is_alone=True), cleanup=True)


@pytest.fixture(scope="session")
def _wardlock_cluster() -> Iterator[tuple[str, Client]]:
    """Keep the cleanup away from any other cluster that a project's own `wardlock_url` may name."""
    with dev_cluster() as url, Client(url) as client:
        yield url, client


@pytest.fixture(autouse=True)
def _wardlock_cleanup(request: pytest.FixtureRequest) -> Iterator[None]:
    """Undo a test's changes. Fixtures of a wider scope are set up before this one, so what they store stays."""
    # Parallel workers on one cluster would undo each other's changes.
    is_shared = variable("WARDLOCK_TEST_SERVER") and "PYTEST_XDIST_WORKER" in os.environ
    if is_shared or "_wardlock_cluster" not in request.fixturenames:
        yield
        return
    with _undoing_changes(request.getfixturevalue("_wardlock_cluster")[1]):
        yield


@contextlib.contextmanager
def _undoing_changes(client: Client) -> Iterator[None]:
    values, jobs = client.snapshot(), _job_names(client)
    yield
    present = client.snapshot()
    changed = [old for path, old in values.items() if path not in present or present[path].version != old.version]
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(client.delete, present.keys() - values.keys()))
        list(pool.map(lambda entry: client.put(entry.path, entry), changed))
        list(pool.map(client.reset_job, _job_names(client) - jobs))


def _job_names(client: Client) -> set[str]:
    names, after = set[str](), None
    while True:
        page = client.call("GET", query("/jobs", limit=500, after=after))
        names.update(job["jobName"] for job in page["jobs"])
        if (after := page["next"]) is None:
            return names
