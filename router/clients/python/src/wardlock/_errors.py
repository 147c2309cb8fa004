"""The exceptions. Each has the `code` that the HTTP API and the other clients use."""

from typing import Any

Json = dict[str, Any]


class Error(Exception):
    """The base class of this package's exceptions, and the class of API errors that have no subclass.

    Attributes:
        code: A stable name for the cause, such as `access-denied`.
        problem: The gateway's problem document, with fields such as `holders` or `currentVersion`. It is empty for
            an error that the client has detected itself.
    """

    code = "internal"

    def __init__(self, message: str, code: str | None = None, problem: Json | None = None) -> None:
        super().__init__(message)
        self.code = code or self.code
        self.problem = problem or {}


class NotAcquired(Error):
    """Another client holds the lock, and you did not wait (`held`) or not long enough (`wait-timeout`).

    With the code `already-held`, the holder is a block around the request, so waiting could never help.
    """

    code = "held"


class LockLost(Error):
    """A lock, a leadership or a registration has ended, or may have ended. Stop the work that depends on it."""

    code = "lock-lost"


class VersionMismatch(Error):
    """The value is not at the expected version. `problem["currentVersion"]` has the actual one."""

    code = "version-mismatch"


class Gap(Error):
    """A watch has missed events (`compacted`, `restored`). Read the current state, then continue to iterate."""

    code = "compacted"


class Unavailable(Error):
    """No gateway could be reached, or the cluster or the client could not serve the call. Nothing was changed."""

    code = "unavailable"


class OutcomeUnknown(Error):
    """The time ran out after a change was sent, so it may have been applied."""

    code = "outcome-unknown"


class AuthError(Error):
    """The token is unreadable, invalid or expired, or no rule allows the call."""

    code = "unauthenticated"


class TLSError(Error):
    """The certificates are unreadable, the gateway's certificate is not trusted, or the gateway rejects yours."""

    code = "tls"


class NoSocket(Error):
    """The address is not a gateway, or a proxy does not pass WebSockets."""

    code = "no-socket"


class Closed(Error):
    """The object or its client is closed, or a forked child has inherited the object."""

    code = "closed"


_BY_CODE: dict[str, type[Error]] = {
    "held": NotAcquired,
    "wait-timeout": NotAcquired,
    "version-mismatch": VersionMismatch,
    "compacted": Gap,
    "restored": Gap,
    "outcome-unknown": OutcomeUnknown,
    "request-too-old": OutcomeUnknown,
}
_BY_STATUS: dict[int, type[Error]] = {401: AuthError, 403: AuthError, 503: Unavailable, 504: OutcomeUnknown}


def from_problem(status: int, problem: Json, context: str) -> Error:
    """Convert an error response to its exception."""
    code = problem.get("code", "internal")
    kind = _BY_CODE.get(code) or _BY_STATUS.get(status, Error)
    title = problem.get("title") if status < 500 else None  # The detail of a server's error repeats its title.
    text = ": ".join(filter(None, [context, title, problem.get("detail")]))
    return kind(f"{text} ({code})", code, problem)


def malformed(context: object, error: Exception) -> Error:
    """Convert an exception from the handling of an answer, unless it is one of this package."""
    return error if isinstance(error, Error) else Error(f"{context}: cannot read the answer: {error!r}")
