"""The messages of a socket: a JSON array, and the configuration values that are attached to it as bytes.

Outside this module, a document holds such a value as `bytes` in its field `value`. Each value that arrives is copied
once, out of its message, so that a value that the application keeps does not keep the message.
"""

from collections.abc import Iterator
from itertools import accumulate, pairwise
from typing import Any, NamedTuple

from ._errors import Json
from ._json import encode, parse_answers

_BRANCHES = ("compare", "success", "failure")
"""The lists of a transaction."""


class Encoded(NamedTuple):
    """A call, ready for any number of attempts."""

    fields: bytes = b""
    """The JSON that follows its id."""
    values: tuple[bytes, ...] = ()
    size: int = 0


def encode_call(method: str, path: str, body: Json | None, key: str | None, *, attaches: bool) -> Encoded:
    """Encode a call. One that `attaches` sends its values as bytes, and gets them so."""
    call: Json = {"method": method, "path": path}
    if key is not None:
        call["key"] = key
    values: tuple[bytes, ...] = ()
    size = 0
    if attaches:
        if body:
            attached = _Attached()
            body = attached.take(body)
            for name in body.keys() & _BRANCHES:
                body = {**body, name: list(map(attached.take, body[name]))}
            values, size = tuple(attached.values), attached.size
        call["attached"] = size
    if body is not None:
        call["body"] = body
    fields = encode(call).encode()[1:]
    return Encoded(fields, values, len(fields) + size)


class _Attached:
    """Collects the values of one call."""

    def __init__(self) -> None:
        self.values: list[bytes] = []
        self.size = 0

    def take(self, document: Json) -> Json:
        """Return the document with the place of its bytes, if it has any."""
        if not isinstance(value := document.get("value"), bytes):
            return document
        place = self.size, len(value)
        self.values.append(value)
        self.size += len(value)
        return {**document, "value": place, "encoding": "attached"}


def join_calls(calls: list[bytes], values: list[bytes]) -> list[bytes]:
    """Return the pieces of a message with the JSON objects of some calls, and all their values."""
    array = b"[%b]" % b",".join(calls)
    return [array, b"\0", *values] if any(values) else [array]


def split_answers(message: bytes) -> Iterator[tuple[Json, memoryview]]:
    """Give each answer of a message with its bytes."""
    if (end := message.find(0)) < 0:
        end = len(message)
    view, start = memoryview(message), end + 1
    for answer in parse_answers(message[:end]):
        end = start + answer.get("attached", 0)
        yield answer, view[start:end]
        start = end


def insert_values(body: Json, attached: memoryview) -> None:
    """Put the bytes of an answer into its documents. The lists of a snapshot get a further one, `values`."""
    if "sizes" in body:
        offsets = list(accumulate(body["sizes"], initial=0))
        _check_end(offsets[-1], attached)
        body["values"] = [attached[start:end].tobytes() for start, end in pairwise(offsets)]
        return
    documents: list[Any] = body.get("results") or body.get("events") or [body]
    for document in documents:
        if "value" in document:
            start, size = document["value"]
            _check_end(start + size, attached)
            document["value"] = attached[start : start + size].tobytes()


def _check_end(end: int, attached: memoryview) -> None:
    """A slice would silently cut the value short."""
    if end > len(attached):
        raise ValueError(f"a value ends at byte {end} of {len(attached)}")
