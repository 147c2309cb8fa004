"""The data that calls return, and its conversion from the API's documents."""

import base64
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from ._errors import Json

Mode = Literal["exclusive", "shared", "intent-shared", "intent-exclusive", "shared-intent-exclusive"]
"""The mode of a lock. The intent modes belong to hierarchies; a semaphore is requested by its `permits`."""
Kind = Literal["lock", "election", "config", "service"]
"""The kind of a watched name."""
Health = Literal["passing", "warning", "critical"]
"""The health of a service instance. All but `critical` count as healthy."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A configuration value at one version.

    `value` is parsed JSON if `content_type` is that of JSON, a `str` if it is `text/…`, and otherwise `bytes`.
    JSON that is nested too deeply for Python, or has an integer with too many digits, stays `bytes`, too.
    """

    path: str
    value: Any
    version: int
    content_type: str | None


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


@dataclass(frozen=True, slots=True)
class Event:
    """A change that a watch reports.

    Attributes:
        type: The change: `granted`, `ended`, `enrolled`, `proclaimed`, `put`, `deleted`, `registered`, `deregistered`
            or `health`.
        kind: The kind of the name.
        name: The name of the lock, the election, the path or the service.
        token: The fencing token, in the events of a grant.
        version: The version, in the events of a path.
        value: The new value of a `put`, as in `Entry`. It is `None` above 16 KiB, or if it is no longer stored.
        fields: All fields that the API has sent, such as `holder`, `reason` or `instanceId`.
    """

    type: str
    kind: Kind
    name: str
    token: int | None
    version: int | None
    value: Any
    fields: Mapping[str, Any] = field(repr=False)


def encode_value(value: object, content_type: str | None) -> Json:
    if value is None:
        raise ValueError("None cannot be stored: delete the path instead")
    document = {"contentType": content_type} if content_type else {}
    if isinstance(value, bytes | bytearray | memoryview):
        return {**document, "value": base64.b64encode(value).decode(), "encoding": "base64"}
    return {**document, "value": value}


def _decode_value(document: Json) -> Any:
    value, media_type = document.get("value"), (document.get("contentType") or "").partition(";")[0].strip().lower()
    if not isinstance(value, str):
        return value
    if document.get("encoding") == "base64":
        return base64.b64decode(value)
    # The gateway sends all valid UTF-8 as a string, but the type of a value must not depend on its bytes.
    return value if media_type.startswith("text/") or media_type.endswith(("/json", "+json")) else value.encode()


def parse_entry(document: Json) -> Entry:
    return Entry(document["path"], _decode_value(document), document["version"], document.get("contentType"))


def parse_holders(lock: Json) -> tuple[Holder, ...]:
    return tuple(
        Holder(each["holder"], each["fencingToken"], each["mode"], each["metadata"]) for each in lock["holders"]
    )


def parse_instance(document: Json) -> Instance:
    return Instance(
        id=document["instanceId"],
        address=document["address"],
        port=document["port"],
        health=document["health"],
        weight=document["weight"],
        tags=tuple(document["tags"]),
        metadata=document["metadata"],
    )


def parse_event(document: Json) -> Event:
    return Event(
        type=document["event"],
        kind=document["kind"],
        name=document["name"],
        token=document.get("fencingToken"),
        version=document.get("version"),
        value=_decode_value(document),
        fields=document,
    )
