"""Runs commands, and reads their output."""

import re
import subprocess

# The seconds after which a command counts as stuck.
TIMEOUT = 150


def output(*command: str, accept: tuple[int, ...] = (0,), timeout: float = TIMEOUT) -> str:
    """Runs a command that must exit with one of the statuses in `accept`, and returns its stdout."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout)
    if done.returncode not in accept:
        raise RuntimeError(f"{' '.join(command)}\n{done.stdout}{done.stderr}")
    return done.stdout


def find(pattern: str, text: str) -> str:
    """Returns the first group of a pattern that must be in the text."""
    if found := re.search(pattern, text):
        return found[1]
    raise RuntimeError(f"{pattern!r} is not in:\n{text}")
