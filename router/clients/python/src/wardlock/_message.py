"""The messages of a socket: a JSON array, and the configuration values that are attached to it as bytes.

Outside this module, a document holds such a value as `bytes` in its field `value`. Each value that arrives is copied
once, out of its message, so that a value that the application keeps does not keep the message.
"""

from collections.abc import Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Any, NamedTuple

from ._errors import Json
from ._json import encode, parse_answers, quote

_BRANCHES = ("compare", "success", "failure")
"""The lists of a transaction."""


class Encoded(NamedTuple):
    """A call, ready for any number of attempts."""

    fields: bytes = b""
    """The JSON that follows its id."""
    values: Sequence[bytes] = ()
    size: int = 0


def encode_call(method: str, path: str, body: Json | None, key: str | None, *, attaches: bool) -> Encoded:
    """Encode a call. One that `attaches` sends its values as bytes, and gets them so."""
    fields = f'"method":{quote(method)},"path":{quote(path)}'
    if key is not None:
        fields += f',"key":{quote(key)}'
    values: list[bytes] = []
    size = 0
    if attaches:
        if body:
            body, size = _detach_values(body, values)
        fields += f',"attached":{size}'
    encoded = (f"{fields}}}" if body is None else f'{fields},"body":{encode(body)}}}').encode()
    return Encoded(encoded, values, len(encoded) + size)


def _detach_values(body: Json, values: list[bytes]) -> tuple[Json, int]:
    """Move the bytes of a body's documents to `values`. Return a copy that has their places, and their size."""
    documents, size = [body := body.copy()], 0
    for name in _BRANCHES:
        if branch := body.get(name):
            body[name] = [{**document} for document in branch]
            documents += body[name]
    for document in documents:
        if isinstance(value := document.get("value"), bytes):
            document["value"], document["encoding"] = (size, len(value)), "attached"
            values.append(value)
            size += len(value)
    return body, size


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
            document["value"] = value = attached[start : start + size].tobytes()
            if len(value) < size:
                _check_end(start + size, attached)


def _check_end(end: int, attached: memoryview) -> None:
    """A slice would silently cut the value short."""
    if end > len(attached):
        raise ValueError(f"a value ends at byte {end} of {len(attached)}")
