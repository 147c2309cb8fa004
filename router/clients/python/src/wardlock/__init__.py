"""The client of Wardlock: distributed locks, leader election, configuration and service discovery.

```python
client = wardlock.Client("https://wl1:7400")  # connects at first use

with client.lock("orders/42", wait=5) as lock:
    for row in rows:
        lock.check()  # raises LockLost, as does leaving the block
        store.write(lock.token, row)

async with client.lock("orders/42") as lock:  # a loss cancels the block
    await store.write(lock.token, order)
```

One `Client` serves threads and asyncio. Every method that waits for the cluster blocks, and has an awaitable form
under `.aio`: `client.get(path)` and `await client.get.aio(path)`. A duration is a number of seconds, or a `timedelta`.
The client logs to the logger `wardlock`.

Keep-alives are sent by a background thread, so a blocked event loop loses no lock. That thread needs the GIL many
times for each one, though. If calls of an extension hold the GIL one after the other, choose a `ttl` of 50 times the
longest call, times the number of threads that make them. For a single such call, twice its length is enough.
"""

from . import txn
from ._acquire import Request
from ._cache import Cache, Changes
from ._client import Client, Session
from ._errors import (
    AuthError,
    Closed,
    Error,
    Gap,
    LockLost,
    NoSocket,
    NotAcquired,
    OutcomeUnknown,
    TLSError,
    Unavailable,
    VersionMismatch,
)
from ._grants import Leadership, Lock, LockSet
from ._guard import Guard
from ._operation import Operation
from ._registration import Registration
from ._report import ClientEvent
from ._snapshot import Snapshot
from ._types import Event, Health, Holder, Instance, Kind, Leader, Mode
from ._values import Entry
from ._watch import Watch

__version__ = "0.7.0"

__all__ = [
    "AuthError",
    "Cache",
    "Changes",
    "Client",
    "ClientEvent",
    "Closed",
    "Entry",
    "Error",
    "Event",
    "Gap",
    "Guard",
    "Health",
    "Holder",
    "Instance",
    "Kind",
    "Leader",
    "Leadership",
    "Lock",
    "LockLost",
    "LockSet",
    "Mode",
    "NoSocket",
    "NotAcquired",
    "Operation",
    "OutcomeUnknown",
    "Registration",
    "Request",
    "Session",
    "Snapshot",
    "TLSError",
    "Unavailable",
    "VersionMismatch",
    "Watch",
    "txn",
]
