"""Finds the request that would wait for a lock which its own task or thread holds (rule 7).

Only a guard in a block has an owner. Any other may have been handed on, so that somebody else will release it.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from ._errors import NotAcquired
from ._work import caller

if TYPE_CHECKING:
    from ._guard import Guard

_COMPATIBLE: dict[str | int, tuple[str, ...]] = {
    "intent-shared": ("intent-shared", "intent-exclusive", "shared", "shared-intent-exclusive"),
    "intent-exclusive": ("intent-shared", "intent-exclusive"),
    "shared": ("intent-shared", "shared"),
    "shared-intent-exclusive": ("intent-shared",),
}


class Use(NamedTuple):
    """The way in which a guard uses a name."""

    mode: str | int = "exclusive"
    """A number stands for the permits of a semaphore."""
    node: str | None = None
    """The name within a hierarchy."""


EXCLUSIVE = Use()

Uses = Mapping[str, Use]
"""By the name with its kind. A lock of a hierarchy is listed under its root instead."""


class Holds:
    """The guards of one client that are held. It is used only in the I/O thread."""

    def __init__(self) -> None:
        self._guards: dict[str, set[Guard]] = {}

    def add(self, guard: Guard) -> None:
        for name in guard._uses:
            self._guards.setdefault(name, set()).add(guard)

    def remove(self, guard: Guard) -> None:
        for name in guard._uses:
            if guards := self._guards.get(name):
                guards.discard(guard)
                if not guards:
                    del self._guards[name]

    def check(self, uses: Uses, explicit: object, converting: Guard | None = None) -> None:
        """Raise `NotAcquired` if the caller would wait for itself. `explicit` is the pool of its explicit session."""
        for name, use in uses.items():
            if not (guards := self._guards.get(name)):
                continue
            # All holders of a plain lock have one mode, so a reader need not look at thousands of others.
            if use == Use("shared") == next(iter(guards))._uses[name] and not explicit:
                continue
            own = [guard for guard in guards if guard is not converting and guard._is_held_by(caller.get())]
            for guard in own:
                if _conflicts(use, guard._uses[name], len(own), shares_session=guard._session.pool is explicit):
                    message = f"this task or thread holds {guard._describe()} itself, and locks are not reentrant"
                    raise NotAcquired(f"{message} (already-held)", "already-held")


def _conflicts(wanted: Use, held: Use, count: int, *, shares_session: bool) -> bool:
    """Return whether a request has to wait for one of the `count` guards that its caller has under that name."""
    if shares_session:  # A session uses a name only once, and never waits for another name of its own.
        return wanted.node == held.node
    if wanted.node == held.node:
        if isinstance(wanted.mode, int) and isinstance(held.mode, int):
            return count >= min(wanted.mode, held.mode)
        return wanted.mode not in _COMPATIBLE.get(held.mode, ())
    upper, lower = sorted([wanted, held], key=lambda use: len(use.node or ""))
    intent = "intent-shared" if lower.mode in ("shared", "intent-shared") else "intent-exclusive"
    return f"{lower.node}".startswith(f"{upper.node}/") and intent not in _COMPATIBLE.get(upper.mode, ())
