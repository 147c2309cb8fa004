"""JSON, with care for what Python's own module cannot parse, or would change silently."""

import base64
import json
import math
import re
from array import array
from itertools import accumulate
from typing import Any

_STRING = re.compile(rb'"[^"]*"')
_VALUE = re.compile(rb'[{,]\s*"value":\s*([\[{]|[-\d][-+.\deE]*)')
_STEPS = bytes(1 if byte in b"[{" else 255 if byte in b"]}" else 0 for byte in range(256))

encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
quote = json.encoder.encode_basestring
"""It encodes a string much faster than `encode` does a document around it."""
_decode = json.JSONDecoder().raw_decode


def dump_value(value: object) -> bytes:
    """Return a value as JSON. Raise `TypeError` or `ValueError` unless JSON can hold it."""
    try:
        data = encode(value).encode()
    except RecursionError:
        raise ValueError("the value is nested too deeply for JSON") from None
    unchecked = [value]
    while unchecked:
        item = unchecked.pop()
        if isinstance(item, dict):
            for key in item:
                if not isinstance(key, str):
                    raise TypeError(f"the keys of a JSON object must be strings, not {key!r}")
            unchecked += item.values()
        elif isinstance(item, list | tuple):
            unchecked += item
    return data


def parse_value(data: bytes) -> Any:
    """Parse a stored value. Raise `ValueError` or `RecursionError` if it is not JSON, or Python cannot hold it."""
    return json.loads(data.decode(), parse_float=_finite, parse_constant=_finite)


def parse_answers(message: bytes) -> Any:
    """Parse the JSON of a message. The answer to `Client.call` can embed whatever JSON other clients have stored.

    Such a value is left in base64 if it is too deep for Python, or has too long an integer.
    """
    try:
        return _decode(message.decode())[0]
    except RecursionError, ValueError:
        pass
    depths = _depths(message)
    parts, end = [], 0
    while match := _VALUE.search(message, end):
        start = match.start(1)
        parts.append(message[end:start])
        end = depths.index(depths[start] - 1, start) + 1 if match[1] in b"[{" else match.end()
        value = message[start:end]
        if not _parses(value, depths[start]):
            value = b'"%b","encoding":"base64"' % base64.b64encode(value)
        parts.append(value)
    return json.loads(b"".join([*parts, message[end:]]))


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text} is not a finite number")
    return number


def _depths(text: bytes) -> list[int]:
    """Return the depth of nesting at each byte."""
    unescaped = text.replace(b"\\\\", b"  ").replace(b'\\"', b"  ")
    structure = _STRING.sub(lambda string: bytes(len(string[0])), unescaped)
    return list(accumulate(array("b", structure.translate(_STEPS))))


def _parses(value: bytes, depth: int) -> bool:
    try:
        json.loads(b"[" * depth + value + b"]" * depth)
    except RecursionError, ValueError:
        return False
    return True
