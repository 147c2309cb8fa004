"""Compares what a command has printed with what its page shows.

The page's text must match line by line. Blank lines and the widths of gaps do not count, because a table's columns
depend on its values. A `…` stands for any text in its line, and a line with only `…` for any number of lines.

>>> matches('{"held":true,…}\\n…\\ndone', '{"held":true,"name":"a"}\\n\\none\\ntwo\\ndone\\n')
True
>>> matches("…\\ndone", "done")
True
>>> matches('{"held":true,…}', '{"held":false,"name":"a"}')
False
>>> matches("HTTP/1.1 409 Conflict", "HTTP/1.1 410 Conflict")
False
>>> matches("one …", "one line\\nand another"), matches("one\\ntwo", "one"), matches("", "one")
(False, False, False)

Ids, times, tokens and durations differ between runs, so any value of the same kind will do. A page may shorten an id
to eight digits and `…`, and calls the reader's machine `myhost`.

>>> matches('{"lockId":"00000000000000aa","fencingToken":1}', '{"lockId":"0123456789abcdef","fencingToken":27}')
True
>>> matches("myhost:41 holds 0001952a…", "ci-7:3087 holds 00036b71f5c860ab02f003eaa66b87b9-2-77e402ed")
True
>>> matches('{"fencingToken":1}', '{"fencingToken":null}'), matches('{"fencingToken":1}', '{"token":1}')
(False, False)
>>> matches("since 2027-01-04T13:50:12.345Z, for 59s", "since 2031-12-24T01:02:03.004Z, for 1m 2s 30ms")
True
>>> matches("LOCK  TOKEN  WAITING\\na     7      0", "LOCK   TOKEN   WAITING\\na      12      0")
True
>>> matches("LOCK  TOKEN  WAITING\\na     7      0", "LOCK   TOKEN   WAITING\\na      7       1")
False
>>> matches('{"version":1}', '{"version":2}')
False
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

NUMBER = r"\d+(?:\.\d+)?"
DURATION = rf"{NUMBER} ?(?:[mµun]?s|m|min|h|days?)\b"
# Ids, bearer tokens, watch tokens and secrets are long words with a digit.
LONG_WORD = r"(?=[\w-]*\d)[\w-]{24,}"


class Variable(NamedTuple):
    """A kind of value that differs between runs, as regular expressions."""

    before: str
    shown: str
    printed: str | None = None  # if it is not like `shown`


VARIABLES = [
    Variable(r"\b", r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d:\d\d(?:\.\d+)?Z?)?"),
    Variable(r"\b", r"\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT"),
    Variable(r"\b", r"\d\d:\d\d:\d\d(?:\.\d+)?"),
    Variable(r"(?<![\w-])", LONG_WORD),
    Variable(r"\b", r"[0-9a-f]{12,}\b|[0-9a-f]{8,}…", r"[0-9a-f]{8,}[\w-]*"),
    Variable(r"\b", rf"(?:{NUMBER} to )?{DURATION}(?: {DURATION})*"),
    Variable(r'[a-z]Ms": ?', r"\d+"),
    Variable(r'\b(?i:(?:fencing)?token|revision|pid)"?[:=]? ?', r"\d+\b"),
    # The default client id is the host's name and the process id.
    Variable(r"\b", r"myhost:\d+", r"[\w.-]+:\d+"),
    Variable(r"\b", r"myhost\b", r"[\w.-]+"),
]
SPECIAL = re.compile("|".join(["…", "\0", *(f"{each.before}({each.shown})" for each in VARIABLES)]))
# A table has no word before a token, only a heading above it.
TOKEN_HEADING = re.compile(r"\b(?:FENCING )?TOKEN\b")


def matches(shown: str, printed: str) -> bool:
    expected = "".join(line_pattern(line) for line in lines(mark_token_columns(shown)))
    return re.fullmatch(expected, "".join(f"{line}\n" for line in lines(printed))) is not None


def lines(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def mark_token_columns(shown: str) -> str:
    """Replaces each number below a table's heading TOKEN with a NUL."""

    def marked() -> Iterator[str]:
        column = None
        for line in shown.splitlines():
            if heading := TOKEN_HEADING.search(line):
                column = heading.start()
            elif not line.strip():
                column = None
            elif column is not None:
                line = line[:column] + re.sub(r"^\d+\b", "\0", line[column:])
            yield line

    return "\n".join(marked())


def line_pattern(line: str) -> str:
    if line == "…":
        return r"(?:.*\n)*?"
    pattern, done = "", 0
    for found in SPECIAL.finditer(line):
        group = found.lastindex or 0
        if group:
            anything = VARIABLES[group - 1].printed or VARIABLES[group - 1].shown
        else:
            anything = ".*" if found[0] == "…" else r"\d+"
        pattern += re.escape(line[done : found.start(group)]) + f"(?:{anything})"
        done = found.end(group)
    return pattern + re.escape(line[done:]) + r"\n"
