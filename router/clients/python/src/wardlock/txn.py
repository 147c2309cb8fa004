"""The comparisons and operations of `Client.transact`.

```python
result = client.transact(
    compare=[txn.held(lock), txn.version("orders/42/state", 3)],
    success=[txn.put("orders/42/state", "paid")],
    failure=[txn.get("orders/42/state")],
)
```
"""

from dataclasses import dataclass
from typing import NewType

from ._errors import Json
from ._grants import Leadership, Lock
from ._values import Entry, encode_put, encode_value

__all__ = [
    "Comparison",
    "Op",
    "Result",
    "delete",
    "equals",
    "exists",
    "get",
    "held",
    "leader_token",
    "lock_token",
    "put",
    "version",
]

Comparison = NewType("Comparison", Json)
Op = NewType("Op", Json)


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of a transaction.

    Attributes:
        succeeded: Whether all comparisons held, so that `success` ran and not `failure`.
        entries: One for each operation that ran, with its path's version. Only a `get` that found one has a value.
    """

    succeeded: bool
    entries: tuple[Entry, ...]


def version(path: str, version: int) -> Comparison:
    """Compare the version of a path. Version 0 means that it has no value."""
    return Comparison({"path": path, "version": version})


def exists(path: str, exists: bool = True) -> Comparison:
    """Require that a path has a value, or with `False` that it has none."""
    return Comparison({"path": path, "exists": exists})


def equals(path: str, value: object, content_type: str | None = None) -> Comparison:
    """Compare the value of a path: byte by byte with an `Entry`, `bytes` or text, and otherwise as JSON.

    In JSON, white space does not count, but the order of keys and the spelling of numbers and escapes do. So to
    compare with a value that you have read, pass its `Entry`.
    """
    return Comparison({"path": path, **encode_value(value, content_type, as_document=True)})


def held(guard: Lock | Leadership) -> Comparison:
    """Require that the guard is still held. It cannot change hands during the transaction."""
    return Comparison({"lock" if isinstance(guard, Lock) else "election": guard.name, "fencingToken": guard.token})


def lock_token(name: str, token: int) -> Comparison:
    """Require that a lock is held with this fencing token, such as one of `LockSet.tokens`."""
    return Comparison({"lock": name, "fencingToken": token})


def leader_token(election: str, token: int) -> Comparison:
    """Require that the leader of an election has this fencing token."""
    return Comparison({"election": election, "fencingToken": token})


def get(path: str) -> Op:
    """Read a value."""
    return Op({"op": "get", "path": path})


def put(path: str, value: object, content_type: str | None = None) -> Op:
    """Set a value, as `Client.put` does."""
    return Op({"op": "put", "path": path, **encode_put(value, content_type)})


def delete(path: str) -> Op:
    """Delete a value."""
    return Op({"op": "delete", "path": path})
