"""Configuration values: their exact bytes, what those mean in Python, and their form in a call."""

import contextlib
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ._errors import Json
from ._json import dump_value, parse_value

TEXT = "text/plain; charset=utf-8"
BYTES = "application/octet-stream"
JSON = "application/json"

Buffer = bytes | bytearray | memoryview


class LazyValue:
    """The base of a frozen dataclass whose `value` is made from its `data` at the first use.

    So the I/O thread parses no stored value, and a value that nobody looks at costs nothing.
    """

    __slots__ = ()

    if not TYPE_CHECKING:  # A type checker would accept any attribute.

        def __getattr__(self, name: str) -> Any:
            if name == "value":
                object.__setattr__(self, name, _interpret(self.data, self.content_type))
            return object.__getattribute__(self, name)


@dataclass(frozen=True, slots=True)
class Entry(LazyValue):
    """A configuration value at one version.

    Pass the entry itself to `put` or `txn.equals` to store or to compare the very bytes that were read.

    Attributes:
        path: The path of the value.
        value: Parsed JSON if `content_type` is that of JSON, a `str` if it is `text/…`, and otherwise `bytes`. What is
            not valid for its type stays `bytes`, such as JSON with a comment. So does JSON that is nested too deeply
            for Python, or has too large a number. Changing it changes neither `data` nor any other entry.
        version: The version of the path.
        content_type: The media type.
        data: The bytes as they are stored. It is `None` in the result of an operation that has read no value.
    """

    path: str
    value: Any
    version: int
    content_type: str | None
    data: bytes | None = field(default=None, init=False, repr=False, compare=False)


Stored = tuple[str, int, str | None, bytes | None]
"""The path, version, content type and data of an entry. It is cheaper to make, and nobody can change it."""


_set_path, _set_value, _set_version, _set_content_type, _set_data = (
    getattr(Entry, name).__set__ for name in ("path", "value", "version", "content_type", "data")
)


def new_entry(stored: Stored) -> Entry:
    """Fill the slots directly, which takes a third of the time of a frozen class's constructor."""
    entry = object.__new__(Entry)
    path, version, content_type, data = stored
    _set_path(entry, path)
    _set_version(entry, version)
    _set_content_type(entry, content_type)
    _set_data(entry, data)
    if data is None:
        _set_value(entry, None)
    return entry


def parse_entry(document: Json) -> Entry:
    return new_entry((document["path"], document["version"], document.get("contentType"), document.get("value")))


def encode_put(value: object, content_type: str | None) -> Json:
    """Return the fields that store a value. Bytes say nothing about their type, so they keep that of their path."""
    if isinstance(value, Buffer) and not content_type:
        return {"value": bytes(value), "contentType": BYTES, "keepType": True}
    return encode_value(value, content_type, as_document=False)


def encode_value(value: object, content_type: str | None, *, as_document: bool) -> Json:
    """Return the fields that stand for a value. Only JSON `as_document` is not `bytes`: its white space is ignored."""
    if isinstance(value, Entry):
        content_type = content_type or value.content_type
        value = value.value if value.data is None else value.data
    if isinstance(value, Buffer):
        return {"value": bytes(value), "contentType": content_type or BYTES}
    if not _is_json(content_type):
        if value is None:
            raise ValueError("None cannot be stored: delete the path instead, or name the content type of JSON")
        if isinstance(value, str):
            return {"value": value.encode(), "contentType": content_type or TEXT}
    data, content_type = dump_value(value), content_type or JSON
    # With any other type, the gateway must see the document to refuse it.
    return {"value": value if as_document or not _is_json(content_type) else data, "contentType": content_type}


def _interpret(data: bytes, content_type: str | None) -> Any:
    essence = _essence(content_type)
    with contextlib.suppress(ValueError, RecursionError):
        if _is_json(essence):
            return parse_value(data)
        if essence.startswith("text/") or essence.endswith("/json"):
            return data.decode()
    return data


def _is_json(content_type: str | None) -> bool:
    essence = _essence(content_type)
    return essence == JSON or essence.endswith("+json")


def _essence(content_type: str | None) -> str:
    return (content_type or "").partition(";")[0].strip().lower()
