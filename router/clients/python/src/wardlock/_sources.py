"""How a cache reads locks and services, and applies their events.

Events can be older than an entry that was read. Reads are linearizable, so an entry never goes back as long as only
those events are applied to it that are certain to be newer. Other events say what to read again.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from . import _reads
from ._call import Call, query
from ._errors import Json
from ._link import Link
from ._types import Holder, Instance, Kind, parse_holders, parse_instance

LISTED_HOLDERS = 8
"""The number of holders, and of waiters, that a list shows of each lock."""
LONG_QUEUE = 32
"""The length from which a queue makes the read of its lock dearer than a list, which asks every shard."""


@dataclass(frozen=True, slots=True)
class State[T]:
    """The entry of one name, with what is needed to apply events to it."""

    entry: T
    revisions: Sequence[int] = ()
    """Those of a service's instances."""
    is_partial: bool = False
    """Whether a lock has further holders."""
    queue_length: int = 0
    """That of a lock, at its last read."""


@dataclass(frozen=True)
class Source[T]:
    """The way to list one kind of name, to read a name, and to apply its events. `None` stands for no entry."""

    kind: Kind
    path: str
    items: str
    name: str
    read: Callable[[Link, str], Awaitable[State[T] | None]]
    apply: Callable[[Link, str, State[T] | None, list[Json]], Awaitable[State[T] | None]]
    """It has at most as many reads in flight as it has events."""


Holders = State[tuple[Holder, ...]]


async def _read_lock(link: Link, name: str) -> Holders | None:
    return _lock_state(await _reads.lock(link, name))


async def _apply_to_lock(link: Link, name: str, old: Holders | None, events: list[Json]) -> Holders | None:
    """The event of a grant lacks the holder's metadata, so the lock is read."""
    if old is None or old.is_partial:
        return await _read_lock(link, name)
    if all(event["event"] == "ended" for event in events):
        ended = {event["fencingToken"] for event in events}
        holders = tuple(holder for holder in old.entry if holder.token not in ended)
        return replace(old, entry=holders) if holders else None
    if old.queue_length >= LONG_QUEUE and len(old.entry) <= LISTED_HOLDERS:
        for lock in (await link.send(Call("GET", query("/locks", prefix=name, held="true", limit=1))))["locks"]:
            if lock["lockName"] == name and len(lock["holders"]) == lock["holderCount"]:
                return _lock_state(lock)
    return await _read_lock(link, name)


def _lock_state(lock: Json | None) -> Holders | None:
    if not lock or not (holders := parse_holders(lock)):
        return None
    return State(holders, is_partial=len(holders) < lock["holderCount"], queue_length=lock["queueLength"])


Instances = State[tuple[Instance, ...]]


async def _read_service(link: Link, service: str) -> Instances | None:
    documents = await _reads.instance_documents(link, service)
    return _service_state((parse_instance(document), document["revision"]) for document in documents)


async def _apply_to_service(link: Link, service: str, old: Instances | None, events: list[Json]) -> Instances | None:
    """The event of a registration lacks the metadata, so its instance is read."""
    known = {pair[0].id: pair for pair in zip(old.entry, old.revisions, strict=True)} if old else {}
    unread: set[str] = set()
    for event in events:
        id, revision = event["instanceId"], event["revision"]
        if id in known and revision <= known[id][1]:
            continue
        if event["event"] == "deregistered":
            known.pop(id, None)
            unread.discard(id)
        elif event["event"] != "health":
            known.pop(id, None)
            unread.add(id)
        elif id in known:  # An unknown instance is either about to be read, or was gone at a read after this event.
            known[id] = replace(known[id][0], health=event["health"]), revision
    # From here on, the list is less than twice as large as the instances that are needed, and takes fewer calls.
    if len(unread) > max(len(known), 1):
        return await _read_service(link, service)
    reads = (_reads.find(link, _reads.instance_path(service, id), "no-such-instance") for id in unread)
    for document in filter(None, await asyncio.gather(*reads)):
        known[document["instanceId"]] = parse_instance(document), document["revision"]
    return _service_state(known[id] for id in sorted(known))


def _service_state(instances: Iterable[tuple[Instance, int]]) -> Instances | None:
    pairs = list(instances)
    return State(tuple(instance for instance, _ in pairs), [revision for _, revision in pairs]) if pairs else None


LOCKS = Source("lock", "/locks", "locks", "lockName", _read_lock, _apply_to_lock)
SERVICES = Source("service", "/services", "services", "service", _read_service, _apply_to_service)
