"""The client and its explicit sessions."""

import asyncio
import atexit
import os
import socket
import ssl
import uuid
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Literal

from . import _cache, _reads, txn
from ._acquire import Locker
from ._cache import Cache
from ._clock import seconds
from ._connect import Settings, StrPath
from ._errors import Closed, Error, Json
from ._link import Call, Link, query, segment
from ._runner import Closing, Runner, operation
from ._session import Pool
from ._types import Entry, Holder, Instance, Kind, Leader, encode_value, parse_entry
from ._watch import Watch, page_call

DEFAULT_ADDRESS = "http://127.0.0.1:7400"

_open_clients: set["Client"] = set()
_inherited: list[Pool] = []
"""The state of a parent process. It stays referenced, because its finalizers would touch the parent's sockets."""


class Client(Locker, Closing):
    """A client of one cluster. Create one for each process, and share it between threads and event loops.

    It connects at the first call, and works in a background thread until it is closed or the interpreter exits. In a
    forked child it starts afresh: the parent keeps its locks, and the child sees the inherited guards as lost.

    Methods that make a call block. Each also has a form for asyncio: `await client.get.aio(path)`.

    Args:
        addresses: The URLs of gateways, of which the client uses one at a time. The default is `WARDLOCK_SERVER`, or
            else `http://127.0.0.1:7400`. A string may have several, separated by commas.
        certs: A directory with `ca.pem` and, for a client certificate, `client.pem` and `client.key`; it is read for
            each new connection. Or an `ssl.SSLContext`. The default is `WARDLOCK_CERTS`, or else the system's CAs.
        token: A bearer token or JWT, or a function that returns one for each new connection.
        token_file: A file with the token, read for each new connection. The default is `WARDLOCK_TOKEN_FILE`.
        client_id: The name that others see as the holder of your locks; by default the host name and the process id.
        ttl: The seconds after which the locks of a dead process are free. A shorter TTL survives only shorter outages.
        timeout: The maximum seconds for a call with its retries, beyond its `wait`.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        certs: StrPath | ssl.SSLContext | None = None,
        token: str | Callable[[], str] | None = None,
        token_file: StrPath | None = None,
        client_id: str | None = None,
        ttl: float = 10,
        timeout: float = 30,
    ) -> None:
        if addresses is None:
            addresses = os.environ.get("WARDLOCK_SERVER") or DEFAULT_ADDRESS
        if isinstance(addresses, str):
            addresses = addresses.split(",")
        if token is not None and token_file is not None:
            raise ValueError("pass token or token_file, not both")
        self._settings = Settings(
            addresses=[address.strip() for address in addresses if address.strip()],
            certs=certs or os.environ.get("WARDLOCK_CERTS") or None,
            token=token,
            token_file=token_file or os.environ.get("WARDLOCK_TOKEN_FILE") or None,
        )
        self._client_id, self._ttl, self._timeout = client_id, _valid_ttl(ttl), seconds("timeout", timeout)
        self._reset()
        _open_clients.add(self)

    def _reset(self) -> None:
        client_id = self._client_id or f"{socket.gethostname()}:{os.getpid()}"
        self._link = Link(Runner(), self._settings, self._timeout, connect_timeout=min(max(self._ttl / 6, 0.5), 2))
        self._pool = Pool(self._link, {"clientId": client_id, "ttl": self._ttl})
        self._explicit: set[Pool] = set()

    def __repr__(self) -> str:
        return f"<wardlock.Client of {', '.join(self._settings.addresses)}>"

    def session(
        self, *, ttl: float | None = None, serial: bool = False, metadata: Mapping[str, str] | None = None
    ) -> "Session":
        """Return an explicit session, which opens at its first request. Most programs need none.

        Args:
            ttl: The session's TTL; by default that of the client.
            serial: Promises that the session does one thing at a time. The cluster resolves deadlocks between such
                sessions: one of the waits fails with the code `deadlock`.
            metadata: Strings that operators see with the session.
        """
        self._runner.check()
        request = {
            "ttl": self._ttl if ttl is None else _valid_ttl(ttl),
            "serial": serial,
            "metadata": {**(metadata or {})},
        }
        return Session(Pool(self._link, self._pool.request | request, explicit=True), self._explicit)

    @operation
    async def holders(self, name: str) -> tuple[Holder, ...]:
        """Return the holders of a lock. This is for display: only a guard tells you that you hold it."""
        return await _reads.holders(self._link, name)

    @operation
    async def leader(self, name: str) -> Leader | None:
        """Return the leader of an election, or `None` if it has none."""
        leader = await _reads.find(self._link, f"/leader/{segment(name)}", "no-leader")
        return Leader(leader["leaderId"], leader["fencingToken"]) if leader else None

    @operation
    async def instances(self, service: str, *, healthy: bool = False, tag: str | None = None) -> tuple[Instance, ...]:
        """Return the instances of a service: all, or only the healthy ones, or those with a tag."""
        return await _reads.instances(self._link, service, healthy="true" if healthy else None, tag=tag)

    @operation
    async def get(self, path: str) -> Entry | None:
        """Return a configuration value with its version, or `None` if the path has no value."""
        return await _reads.entry(self._link, path)

    @operation
    async def paths(self, prefix: str = "") -> list[str]:
        """Return the configuration paths that begin with `prefix`."""
        entries, _ = await _reads.listing(self._link, "/config", "configs", prefix=prefix)
        return [entry["path"] for entry in entries]

    @operation
    async def put(
        self, path: str, value: object, *, expected_version: int | None = None, content_type: str | None = None
    ) -> int:
        """Set a configuration value of up to 1 MiB, and return its new version.

        A `str` is stored as text, `bytes` as they are, and anything else as JSON; `get` returns the same type.

        Raises:
            VersionMismatch: The path is not at `expected_version`. Version 0 means that it has no value.
        """
        body = {**encode_value(value, content_type), "expectedVersion": expected_version}
        return int((await self._change("PUT", f"/config/{segment(path)}", body))["version"])

    @operation
    async def delete(self, path: str, *, expected_version: int | None = None) -> bool:
        """Delete a configuration value, and return whether there was one. `expected_version` is as in `put`."""
        try:
            await self._change("DELETE", query(f"/config/{segment(path)}", expectedVersion=expected_version))
        except Error as error:
            if error.code != "no-such-path":
                raise
            return False
        return True

    @operation
    async def transact(
        self, *, compare: Iterable[txn.Comparison] = (), success: Iterable[txn.Op] = (), failure: Iterable[txn.Op] = ()
    ) -> txn.Result:
        """Run `success` if all comparisons hold, and otherwise `failure`, atomically. See `wardlock.txn`."""
        done = await self._change("POST", "/txn", {"compare": [*compare], "success": [*success], "failure": [*failure]})
        return txn.Result(done["branch"] == "success", tuple(map(parse_entry, done["results"])))

    @operation
    async def watch(
        self,
        *,
        prefix: str | Sequence[str] | None = None,
        kind: Kind | None = None,
        lock: str | Sequence[str] | None = None,
        election: str | Sequence[str] | None = None,
        config: str | Sequence[str] | None = None,
        service: str | Sequence[str] | None = None,
        since: str | None = None,
    ) -> Watch:
        """Watch up to 64 names and prefixes. No change after this call returns is missed.

        Args:
            prefix: The beginning of names; an empty string means all.
            kind: Limits `prefix` to one kind of name.
            lock: The name of a lock.
            election: The name of an election.
            config: A configuration path.
            service: The name of a service.
            since: The `Watch.token` of an earlier watch, to continue from there.
        """
        self._runner.check()
        selection = {"prefix": prefix, "lock": lock, "election": election, "config": config, "service": service}
        if all(names is None for names in selection.values()):
            raise ValueError("name something to watch: prefix, lock, election, config or service")
        selection["kind"] = kind
        return Watch(self._link, selection, since or (await self._link.send(page_call(selection, None, 0)))["next"])

    @operation
    async def cache_values(self, prefix: str) -> Cache[Entry]:
        """Load a cache that maps each configuration path under `prefix` to its entry."""
        return await Cache(self._link, _cache.VALUES, prefix)._open()

    @operation
    async def cache_locks(self, prefix: str) -> Cache[tuple[Holder, ...]]:
        """Load a cache that maps each held lock under `prefix` to its holders. It is for display and routing."""
        return await Cache(self._link, _cache.LOCKS, prefix)._open()

    @operation
    async def cache_services(self, prefix: str) -> Cache[tuple[Instance, ...]]:
        """Load a cache that maps each service under `prefix` to its instances, healthy or not."""
        return await Cache(self._link, _cache.SERVICES, prefix)._open()

    @operation
    async def call(
        self, method: Literal["GET", "POST", "PUT", "DELETE"], path: str, body: Mapping[str, Any] | None = None
    ) -> dict[str, Any]:
        """Make any call of the HTTP API that is not a stream, with the usual retries, and return its document.

        `path` is percent-encoded and needs no `/api/v1`, as in `client.call("GET", "/cluster/nodes")`.
        """
        if method == "GET":
            return await self._link.send(Call(method, path))
        return await self._change(method, path, None if body is None else dict(body))

    @operation
    async def close(self) -> None:
        """Mark all guards lost, and then end the sessions, which releases their locks.

        This waits for the cluster for at most 5 seconds. Open and later calls raise `Closed`. Closing twice does no
        harm.
        """
        if not self._runner.closed:
            reason = self._runner.closed = "the client is closed"
            _open_clients.discard(self)
            self._link.fail(Closed(reason))
            endings = [task for pool in [self._pool, *self._explicit] for task in pool.close(reason)]
            await asyncio.shield(self._runner.spawn(self._shut_down(endings)))

    async def _change(self, method: str, path: str, body: Json | None = None) -> Json:
        return await self._link.send(Call(method, path, body, key=uuid.uuid4().hex))

    async def _shut_down(self, endings: Iterable[asyncio.Task[None]]) -> None:
        try:
            await asyncio.gather(*endings)
            await self._link.close()
        finally:
            asyncio.get_running_loop().stop()


class Session(Locker, Closing):
    """One session of the cluster, from `Client.session`. Unlike the client's own sessions it is not replaced when lost.

    Hierarchies, `Lock.convert` and deadlock detection need one. Closing it releases everything that it holds.
    """

    def __init__(self, pool: Pool, siblings: set[Pool]) -> None:
        self._pool, self._siblings = pool, siblings
        siblings.add(pool)

    @operation
    async def close(self) -> None:
        """Mark the session's guards lost, and then end it. Closing twice does no harm."""
        if not self._runner.closed:
            self._siblings.discard(self._pool)
            for task in self._pool.close("the session is closed"):
                await asyncio.wait([task])


def _valid_ttl(ttl: float) -> float:
    if not 1 <= seconds("ttl", ttl) <= 24 * 3600:
        raise ValueError(f"ttl must be between 1 second and 24 hours, not {ttl!r}")
    return ttl


def _after_fork() -> None:
    for client in _open_clients:
        client._runner.closed = "it was inherited from the parent process"
        _inherited.append(client._pool)
        client._reset()


@atexit.register
def _close_all() -> None:
    """Release what the process still holds, so that others need not wait for the TTL."""
    for client in _open_clients.copy():
        if client._runner.mailbox:
            client.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
