"""Adjusts the requests that schemathesis generates for `router/tests/conformance/run`, so that none outlasts a test.

A request can ask to wait for a month. A watch without `wait` never ends. A write with a timeout of 0.1 seconds can get
504 on a busy machine. All of this is correct, but does not test the API description. So the hooks shorten waits, give
each watch a `wait`, and lengthen every valid timeout.

OpenAPI cannot express that two valid parameters exclude each other. The hooks drop the second one. They also
drop the parameters that the description allows only on a socket.

The gateway accepts a number in quotes, a duration with a unit, and 0 or 1 for a flag. The description names only one
form of each, so that generated clients use it. The other forms are not invalid, so the hooks skip requests that use them.

The description has the syntax of an address, but not the rules for a host, such as that `0` is none. The hooks replace
addresses that these rules may refuse.

An Idempotency-Key or a `seq` belongs to one request. The hooks make each unique, including the description's example.

If the variable ANSWERS names a file, each answer is appended to it as a line of JSON. TARGET is the URL for all webhooks.
"""

import gc
import ipaddress
import itertools
import json
import os
import re

import schemathesis

# The generators keep many objects, which each full garbage collection visits.
gc.set_threshold(200_000, 50, 100)

LONGEST = 0.2
TIMEOUT = 20
# The largest `maxAge`.
OLDEST = 3600
# A job with a lock id that fits its name. Any other is refused before the access rules are asked.
JOB = ("cron/report", "00010000000000000000000000009f3c-1042-d749845e")
# The gateway accepts unknown headers, because every proxy adds some.
UNKNOWN = "x-schemathesis-unknown-property"


# A counter for unique keys, and a key's size limit in bytes.
FRESH = itertools.count()
KEY_BYTES = 255
# Fields that are numbers, and parameters that are flags.
NUMBERS = {"timeout", "wait", "permits", "priority", "lockDelay", "ttl", "fencingToken", "version", "expectedVersion", "port", "weight", "to"}
NUMBERS |= {"seq", "low"}
DURATIONS = {"timeout", "wait", "lockDelay", "ttl", "maxAge", "X-Wardlock-Timeout"}
SEQ_END = 1 << 48
FLAGS = {"raw", "versions", "history", "held", "contended", "healthy", "tightest"}
SOCKET_ONLY = {"/api/v1/config:snapshot": ("versions", "follow", "since"), "/api/v1/services/{service}": ("brief",)}


def number(value):
    try:
        return None if isinstance(value, bool) else float(value)
    except (TypeError, ValueError):
        return None


def stale_or_no_age(query):
    """Drops `maxAge` unless the query has `consistency=stale`."""
    age = number(query.get("maxAge"))
    if query.get("consistency", "linearizable") == "linearizable" and age is not None and 0 <= age <= OLDEST:
        del query["maxAge"]


def is_seq(value):
    return isinstance(value, (int, float)) and not isinstance(value, bool) and 0 <= value < SEQ_END and value % 1 == 0


def fit_to_seq(body):
    """Drops a valid `low` or `cancel` that does not fit `seq`."""
    seq, low = body.get("seq"), body.get("low")
    if is_seq(low) and (seq is None or is_seq(seq) and low > seq):
        del body["low"]
    if body.get("cancel") is True and seq is None:
        del body["cancel"]


def in_hierarchy(body):
    """Whether the request is for a lock in a hierarchy, whose name must be a hierarchy path."""
    return body.get("hierarchy") is True or "intent" in str(body.get("mode"))


def texts(value):
    """Yields all strings in the value, including field names."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield from texts(name)
            yield from texts(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from texts(inner)


def is_longer_in_bytes(text):
    """Whether the text fits a limit in characters, as a schema counts, but not in bytes, as the gateway counts."""
    count = len(text.encode("utf-8", "surrogatepass"))
    return any(len(text) <= bound < count for bound in (256, 1019, 1024))


def has_quoted_number(value):
    """Whether a numeric field in the value is in quotes."""
    if isinstance(value, list):
        return any(has_quoted_number(inner) for inner in value)
    if not isinstance(value, dict):
        return False
    quoted = (isinstance(value.get(name), str) and re.fullmatch(r"-?\d+(\.\d+)?", value[name]) for name in NUMBERS)
    return any(quoted) or any(has_quoted_number(inner) for inner in value.values())


def has_unit(part: object) -> bool:
    """Whether a duration in the body, the query or the headers has a unit."""
    values = (part.get(name) for name in DURATIONS) if hasattr(part, "get") else ()
    return any(isinstance(value, str) and re.fullmatch(r"\s*(\d[\d.\s]*[a-zA-Zµ]+\s*)+", value) for value in values)


def has_short_flag(query):
    return any(str(query[name]) in ("0", "1") for name in FLAGS if name in query)


def may_name_no_host(address: str) -> bool:
    """Whether an address fits its schema, and may still be refused."""
    if len(address) <= 255 and re.fullmatch(r"[\w-]{1,63}(\.[\w-]{1,63})*\.?", address, re.ASCII):
        return len(address) > 253 or bool(re.search(r"(^|\.)[-\d]|-(\.|$)", address))
    try:
        ip = ipaddress.IPv6Address(address)
    except ValueError:
        return False
    return ip.is_unspecified or ip.is_multicast or ip.ipv4_mapped is not None


@schemathesis.hook
def filter_case(ctx, case):
    parts = (case.path_parameters, case.query, case.headers, case.body)
    if any(is_longer_in_bytes(text) for part in parts if isinstance(part, (dict, list)) for text in texts(part)):
        return False
    if has_quoted_number(case.body) or has_short_flag(case.query or {}) or any(map(has_unit, parts)):
        return False
    return UNKNOWN not in {name.lower() for name in case.headers or {}}


@schemathesis.hook
def before_call(ctx, case, kwargs):
    if isinstance(case.body, dict) and isinstance(case.body.get("wait"), (int, float)):
        if not isinstance(case.body["wait"], bool) and case.body["wait"] > LONGEST:
            case.body["wait"] = LONGEST
    if case.operation.path == "/api/v1/locks/{lockName}/acquire" and isinstance(case.body, dict) and in_hierarchy(case.body):
        case.path_parameters["lockName"] = "{hierarchy}/part"
    if isinstance(case.body, dict):
        fit_to_seq(case.body)
        fresh_seq = next(FRESH)
        case.body.update({name: fresh_seq for name in ("seq", "low") if is_seq(case.body.get(name))})
    if isinstance(case.body, dict) and isinstance(case.body.get("address"), str) and may_name_no_host(case.body["address"]):
        case.body["address"] = "10.0.0.7"
    if "TARGET" in os.environ and isinstance(case.body, dict) and "url" in case.body:
        case.body["url"] = os.environ["TARGET"]
    if "ANSWERS" in os.environ and case.operation.path.endswith("/start") and isinstance(case.body, dict):
        case.path_parameters["jobName"], case.body["lockId"] = JOB
    if case.query:
        stale_or_no_age(case.query)
    # In an invalid request, a dropped parameter could be the one that makes it invalid.
    if case.meta.generation.mode.is_positive:
        for name in SOCKET_ONLY.get(case.operation.path, ()):
            (case.query or {}).pop(name, None)
        if isinstance(case.body, dict) and "lockId" in case.body:
            case.body.pop("lockDelayOnly", None)
    timeout = number(case.headers.get("X-Wardlock-Timeout", TIMEOUT))
    if timeout is not None and 0.1 <= timeout <= TIMEOUT:
        case.headers["X-Wardlock-Timeout"] = str(TIMEOUT)
    key = case.headers.get("Idempotency-Key")
    if key:
        fresh = f"{key}-{next(FRESH)}"
        if len(fresh.encode("utf-8", "surrogatepass")) <= KEY_BYTES:
            case.headers["Idempotency-Key"] = fresh
    if case.operation.path == "/api/v1/watch":
        wait = (case.query or {}).get("wait")
        if wait is None or (number(wait) is not None and number(wait) > LONGEST):
            case.query["wait"] = LONGEST


@schemathesis.hook
def after_call(ctx, case, response):
    if "ANSWERS" in os.environ:
        with open(os.environ["ANSWERS"], "a") as file:
            print(json.dumps([case.operation.label, response.status_code, response.content.decode(errors="replace")]), file=file)
