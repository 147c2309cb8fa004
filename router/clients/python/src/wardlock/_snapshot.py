"""The values under a prefix, read in one step: once, or with their updates for a cache (rule 8)."""

import math
from collections.abc import Callable, Iterable, Mapping
from operator import itemgetter

from ._call import GIVE_UP, Call, query
from ._errors import AuthError, Json
from ._link import Link
from ._table import Table
from ._values import Entry, Stored, new_entry

PATH = "/config:snapshot"
PATIENCE = 60 + GIVE_UP
"""The gateway takes up to a minute for the first answer of a large read."""


class Snapshot(dict[str, Entry]):
    """The entries under a prefix by path, from `Client.snapshot`. It has all of each transaction, or none of it.

    Attributes:
        token: The watch token to pass as `since` to `Client.watch`, to get all later changes.
    """

    def __init__(self, entries: Mapping[str, Entry], token: str) -> None:
        super().__init__(entries)
        self.token = token


async def read_snapshot(link: Link, prefix: str) -> Snapshot:
    parts = _Parts(query(PATH, prefix=prefix), lambda body: map(new_entry, _stored(body)))
    last = await link.send(Call("GET", parts.path(), patience=PATIENCE, attaches=True, receiver=parts))
    return Snapshot({entry.path: entry for entry in parts.items}, last["token"])


async def read_paths(link: Link, prefix: str) -> list[str]:
    parts: _Parts[str] = _Parts(query(PATH, prefix=prefix, values="false"), itemgetter("paths"))
    await link.send(Call("GET", parts.path(), patience=PATIENCE, receiver=parts))
    return parts.items


def _stored(body: Json) -> Iterable[Stored]:
    return zip(body["paths"], body["versions"], body["contentTypes"], body["values"], strict=True)


class _Parts[T]:
    """Collects the items of the answers that make up one state."""

    def __init__(self, path: str, parse: Callable[[Json], Iterable[T]]) -> None:
        self._path, self._parse = path, parse
        self.items: list[T] = []

    def path(self) -> str:
        return self._path

    def receive(self, call: Call, body: Json) -> bool:
        if not call.flowing:  # An earlier attempt may have been cut off.
            self.items.clear()
        self.items += self._parse(body)
        return True


class ValueFollower:
    """Keeps a cache of values up to date. It applies each update as it arrives, so nothing queues up."""

    hand_out = staticmethod(new_entry)

    def __init__(self, link: Link, prefix: str) -> None:
        self.link, self.prefix, self.table = link, prefix, Table[Stored]()
        self._entries: dict[str, Stored] = {}
        self._deleted: list[str] = []
        self._token: str | None = None
        self._refusals = link.refusals

    async def follow(self) -> None:
        limit = 2 * PATIENCE if self.table.updates else None
        call = Call("GET", self.path(), limit=limit, patience=PATIENCE, paced=False, attaches=True, receiver=self)
        try:
            await self.link.send(call)
        except AuthError:
            self._token = None
            raise
        finally:
            self._drop_parts()

    def path(self) -> str:
        if self._refusals != self.link.refusals:  # The next credential may see other paths.
            self._refusals, self._token = self.link.refusals, None
        return query(PATH, prefix=self.prefix, follow="true", since=self._token)

    def receive(self, call: Call, body: Json) -> bool:
        if not call.flowing:  # An earlier attempt may have been cut off.
            self._drop_parts()
        self._entries.update(zip(body["paths"], _stored(body), strict=True))
        self._deleted += body.get("deleted", ())
        if token := body.get("token"):
            if body.get("replace"):
                self.table.replace(self._entries)
            else:
                self.table.apply({**dict.fromkeys(self._deleted), **self._entries})
            self.table.confirm(call.complete_at(body))
            self._drop_parts()
            self._token, call.deadline = token, math.inf
        return True

    def _drop_parts(self) -> None:
        self._entries, self._deleted = {}, []
