"""Tells an operator's removal of an instance from a successor that has come and gone.

Both leave the id free, so the service's events decide. They are read only when an instance is missing: a watch would
send each change of a service to all of its instances.
"""

import asyncio

from ._call import Call, query
from ._errors import Error, Gap
from ._link import Link

TOKEN_REUSE = 1.0
"""The time for which the registrations of a service share one watch token. An older token only adds events."""

Token = asyncio.Task[str | None]
"""The read of a watch token, which gives `None` if it fails."""


def watch_token(link: Link, service: str) -> Token:
    """Return a token from which the events of a service can be read later."""
    runner = link.runner
    if (token := runner.watch_tokens.get(service)) is None:
        # It starts at once, so that it is sent before the registration that needs it.
        token = runner.watch_tokens[service] = runner.spawn(_read_token(link, service), eager=True)
        runner.loop.call_later(TOKEN_REUSE, runner.watch_tokens.pop, service)
    return token


async def was_removed(link: Link, service: str, instance: str, revision: int, token: Token) -> bool:
    """Return whether the first thing that happened to an instance after `revision` was its deregistration."""
    since = await asyncio.shield(token)
    while since:
        try:
            page = await link.send(Call("GET", query("/watch", service=service, wait=0, limit=1000, since=since)))
        except Gap:
            return False
        for event in page["events"]:
            if event["instanceId"] == instance and event["revision"] > revision and event["event"] != "health":
                return bool(event.get("reason") == "deregistered")
        since = page["next"] if page["events"] else None
    return False


async def _read_token(link: Link, service: str) -> str | None:
    try:
        return (await link.send(Call("GET", query("/watch", service=service, wait=0)))).get("next")
    except Error:
        return None
