"""Reads the gateway's messages, which embed whatever JSON other clients have stored."""

import base64
import json
import re
import sys
from array import array
from itertools import accumulate
from typing import Any

MAX_DEPTH = 2000
"""Before Python 3.12, only the recursion limit keeps the parser within its stack, and programs raise that limit."""

_STRING = re.compile(rb'"[^"]*"')
_VALUE = re.compile(rb'[{,]\s*"value":\s*([\[{]|[-\d][-+.\deE]*)')
_STEPS = bytes(1 if byte in b"[{" else 255 if byte in b"]}" else 0 for byte in range(256))


def parse_message(message: bytes) -> Any:
    """Parse a message. A value that is too deep for Python, or has too long an integer, is left as bytes."""
    if sys.getrecursionlimit() <= MAX_DEPTH or message.count(b"[") + message.count(b"{") <= MAX_DEPTH:
        try:
            return json.loads(message.decode())
        except (RecursionError, ValueError):
            pass
    unescaped = message.replace(b"\\\\", b"  ").replace(b'\\"', b"  ")
    structure = _STRING.sub(lambda string: bytes(len(string[0])), unescaped)
    depths = list(accumulate(array("b", structure.translate(_STEPS))))
    parts, end = [], 0
    while match := _VALUE.search(message, end):
        start = match.start(1)
        parts.append(message[end:start])
        end = depths.index(depths[start] - 1, start) + 1 if match[1] in b"[{" else match.end()
        value = message[start:end]
        if max(depths[start:end]) > MAX_DEPTH or not _parses(value, depths[start]):
            value = b'"%b","encoding":"base64"' % base64.b64encode(value)
        parts.append(value)
    return json.loads(b"".join([*parts, message[end:]]))


def _parses(value: bytes, depth: int) -> bool:
    try:
        json.loads(b"[" * depth + value + b"]" * depth)
    except (RecursionError, ValueError):
        return False
    return True
