"""The contents of a cache, which the I/O thread changes while any thread reads them."""

from collections.abc import Mapping

from ._clock import now
from ._runner import Waiters


class Table[T]:
    """Entries by name, of which a reader sees each update whole or not at all.

    It has no lock, because a signal handler may read while its own thread does. Instead, `dict.update` and `dict.copy`
    are each one step for other threads, and an entry that an update removes is `None` for a moment.
    """

    def __init__(self) -> None:
        self._entries: dict[str, T | None] = {}
        self.size = 0
        self.updates = 0
        self.complete_at = now()
        """The entries have every change that was complete at this time."""
        self.waiters = Waiters()

    def get(self, name: str) -> T | None:
        return self._entries.get(name)

    def copy(self) -> dict[str, T]:
        return _present(self._entries.copy())

    def replace(self, entries: dict[str, T]) -> None:
        self._entries = {**entries}
        self._updated()

    def apply(self, changes: dict[str, T | None]) -> None:
        """Set entries, and remove those that are `None`."""
        if not changes:
            return
        self._entries.update(changes)
        for name, entry in changes.items():
            if entry is None:
                del self._entries[name]
        self._updated()

    def confirm(self, complete_at: float) -> None:
        self.complete_at = max(self.complete_at, complete_at)

    def _updated(self) -> None:
        self.size = len(self._entries)
        self.updates += 1
        self.waiters.wake()


def _present[T](entries: Mapping[str, T | None]) -> dict[str, T]:
    return {name: entry for name, entry in entries.items() if entry is not None}
