"""The data that calls return, and its conversion from the API's documents."""

import base64
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, NoReturn

from ._errors import Json
from ._values import LazyValue

Mode = Literal["exclusive", "shared", "intent-shared", "intent-exclusive", "shared-intent-exclusive"]
"""The mode of a lock. The intent modes belong to hierarchies; a semaphore is requested by its `permits`."""
Kind = Literal["lock", "election", "config", "service"]
"""The kind of a watched name."""
Health = Literal["passing", "warning", "critical"]
"""The health of a service instance. All but `critical` count as healthy."""


class Metadata(dict[str, str]):
    """A `dict` that cannot be changed, because the readers of a cache share it. Unlike a proxy, it serializes."""

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("metadata cannot be changed: make a copy with `dict`")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse

    def __reduce__(self) -> tuple[type, tuple[dict[str, str]]]:
        return Metadata, (dict(self),)


_NO_METADATA = Metadata()


@dataclass(frozen=True, slots=True)
class Holder:
    """A holder of a lock, with its fencing token."""

    client_id: str
    token: int
    mode: str
    metadata: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election. `id` is its candidate id, or the last value that it has proclaimed."""

    id: str
    token: int


@dataclass(frozen=True, slots=True)
class Instance:
    """An instance of a service."""

    id: str
    address: str
    port: int
    health: Health
    weight: int
    tags: tuple[str, ...]
    metadata: Mapping[str, str]


class _LazyFields(LazyValue):
    """The base of an event with a value. Its `fields` are JSON, so they have the value as text, from the first use."""

    __slots__ = ("_document",)

    if not TYPE_CHECKING:  # A type checker would accept any attribute.

        def __getattr__(self, name: str) -> Any:
            if name == "fields":
                object.__setattr__(self, name, self._document | _exact_form(self.data))
            return super().__getattr__(name)


def _exact_form(data: bytes) -> Json:
    try:
        return {"value": data.decode(), "encoding": "text"}
    except UnicodeDecodeError:
        return {"value": base64.b64encode(data).decode(), "encoding": "base64"}


@dataclass(frozen=True, slots=True)
class Event(_LazyFields):
    """A change that a watch reports.

    Attributes:
        type: The change: `granted`, `ended`, `enrolled`, `proclaimed`, `put`, `deleted`, `registered`, `deregistered`
            or `health`.
        kind: The kind of the name.
        name: The name of the lock, the election, the path or the service.
        token: The fencing token, in the events of a grant.
        version: The version, in the events of a path.
        value: The new value of a `put`, as in `Entry`. It is `None` if that version is no longer stored.
        fields: All fields that the API has sent, such as `holder`, `reason` or `instanceId`.
        content_type: The media type, in a `put`.
        data: The bytes of the new value. It is `None` only if the event has no value, unlike the `value` of `null`.
    """

    type: str
    kind: Kind
    name: str
    token: int | None
    version: int | None
    value: Any
    fields: Mapping[str, Any] = field(repr=False)
    content_type: str | None = None
    data: bytes | None = field(default=None, init=False, repr=False, compare=False)


def parse_holders(lock: Json) -> tuple[Holder, ...]:
    return tuple(
        Holder(each["holder"], each["fencingToken"], each["mode"], Metadata(each["metadata"]))
        for each in lock["holders"]
    )


def parse_instance(document: Json) -> Instance:
    """A brief list leaves out the fields that have their defaults."""
    return Instance(
        document["instanceId"],
        document["address"],
        document["port"],
        document.get("health", "passing"),
        document.get("weight", 1),
        tuple(document.get("tags", ())),
        Metadata(metadata) if (metadata := document.get("metadata")) else _NO_METADATA,
    )


def parse_event(document: Json) -> Event:
    event = Event(
        type=document["event"],
        kind=document["kind"],
        name=document["name"],
        token=document.get("fencingToken"),
        version=document.get("version"),
        value=None,
        fields=document,
        content_type=document.get("contentType"),
    )
    if (data := document.get("value")) is not None:
        object.__setattr__(event, "data", data)
        object.__setattr__(event, "_document", document)
        object.__delattr__(event, "value")
        object.__delattr__(event, "fields")
    return event
