"""The pytest plugin, in a project of its own."""

from pathlib import Path

from support import Python, output

PROJECT = """
import pytest, wardlock

@pytest.fixture(scope="module", autouse=True)
def seed(wardlock_url):
    with wardlock.Client(wardlock_url) as client:
        client.put("changed", {"a": 1})
        client.put("deleted", "kept")

@pytest.mark.parametrize("round", range(2))
def test_each_starts_alike(wardlock_client, round):
    values = {path: entry.value for path, entry in wardlock_client.snapshot().items()}
    assert values == {"changed": {"a": 1}, "deleted": "kept"}
    assert wardlock_client.once("job", lambda _: None, at_least=3600)
    wardlock_client.put("new", 1, expected_version=0)
    wardlock_client.put("changed", "text")
    wardlock_client.delete("deleted")
"""


def test_a_test_leaves_no_values_and_no_jobs(python: Python, tmp_path: Path) -> None:
    (tmp_path / "test_project.py").write_text(PROJECT)
    lines = output(python("-m", "pytest", "--quiet", "--rootdir", tmp_path, tmp_path))
    assert lines[-1].startswith("2 passed"), "\n".join(lines)
