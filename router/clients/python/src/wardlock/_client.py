"""The client and its explicit sessions."""

import asyncio
import inspect
import os
import socket
import ssl
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Literal

from . import _reads, _sources, txn
from ._acquire import Locker
from ._cache import Cache
from ._call import Call, new_key, query, segment
from ._clock import Duration, seconds
from ._core import Core
from ._errors import Error, Json
from ._follower import EventFollower
from ._functions import Lead, Once
from ._gate import Ticket
from ._job import job_path
from ._link import Link
from ._operation import Closing, gated, operation
from ._pool import Pool
from ._report import Hook
from ._runner import Runner
from ._session import await_stops
from ._settings import Settings, StrPath, in_order_by_environment, parse_gateways, variable
from ._snapshot import Snapshot, ValueFollower, read_paths, read_snapshot
from ._threads import process
from ._types import Holder, Instance, Kind, Leader
from ._values import Entry, encode_put, parse_entry
from ._watch import Watch
from ._work import RELEASE_PATIENCE, caller


class Client(Locker, Closing):
    """A client of one cluster. Create one for each process, and share it between threads and event loops.

    It connects at the first call, and works in a background thread until it is closed or the interpreter exits. In a
    forked child it starts afresh: the parent keeps its locks, and the child sees the inherited guards as lost.
    If you drop it or exit without `close`, it closes itself with a `ResourceWarning`. A held guard keeps it open.

    Methods that make a call block. Each also has a form for asyncio: `await client.get.aio(path)`.

    Args:
        addresses: The URLs of gateways, of which the client uses one at a time. The default is `WARDLOCK_SERVER`, or
            else `http://127.0.0.1:7400`. A string may have several, separated by commas.
        in_order: Whether each new connection tries the gateways in the listed order, so that the client prefers the
            first one and returns to it. By default the order is random, which spreads the clients over the gateways,
            unless `WARDLOCK_SERVER_ORDER` is `listed`. Either way a gateway that has just failed comes last, and the
            IP addresses of one host name are tried in random order.
        certs: A directory with `ca.pem` and, for a client certificate, `client.pem` and `client.key`; it is read for
            each new connection. Or an `ssl.SSLContext`. The default is `WARDLOCK_CERTS`, or else the system's CAs.
        token: A bearer token or JWT, or a function that returns one for each new connection.
        token_file: A file with the token, read for each new connection. The default is `WARDLOCK_TOKEN_FILE`.
        client_id: The name that others see as the holder of your locks; by default the host name and the process id.
        ttl: The seconds after which the locks of a dead process are free. A shorter TTL survives only shorter outages.
        timeout: The maximum seconds for a call with its retries. An acquire has its `wait` instead.
        stop_timeout: The seconds for which `close` waits for guarded functions that have not ended.
        on_event: A function that gets each `ClientEvent`, in order, in a thread of its own. It may use the client,
            block or raise. Events are dropped while it is 4,096 behind.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        in_order: bool | None = None,
        certs: StrPath | ssl.SSLContext | None = None,
        token: str | Callable[[], str] | None = None,
        token_file: StrPath | None = None,
        client_id: str | None = None,
        ttl: Duration = 10,
        timeout: Duration = 30,
        stop_timeout: Duration = 10,
        on_event: Hook | None = None,
    ) -> None:
        if on_event is not None and (not callable(on_event) or inspect.iscoroutinefunction(on_event)):
            raise TypeError(f"on_event must be a plain function, not {on_event!r}")
        if token is not None and token_file is not None:
            raise ValueError("pass token or token_file, not both")
        self._settings = Settings(
            gateways=parse_gateways(addresses),
            certs=certs or variable("WARDLOCK_CERTS"),
            token=token,
            token_file=token_file or variable("WARDLOCK_TOKEN_FILE"),
            stop_timeout=seconds("stop_timeout", stop_timeout),
            in_order=in_order_by_environment() if in_order is None else in_order,
        )
        self._client_id, self._ttl, self._timeout = client_id, _valid_ttl(ttl), seconds("timeout", timeout)
        self._on_event = on_event
        self._cores: dict[object, Core] = {}

    @property
    def _core(self) -> Core:
        """The state in this process."""
        if core := self._cores.get(process()):
            return core
        for inherited in list(self._cores.values()):
            if inherited.runner.close_reason:
                return inherited
        client_id = self._client_id or f"{socket.gethostname()}:{os.getpid()}"
        link = Link(Runner(self._on_event), self._settings, self._timeout, min(max(self._ttl / 6, 0.5), 2))
        return self._cores.setdefault(process(), Core(Pool(link, {"clientId": client_id, "ttl": self._ttl})))

    @property
    def _pool(self) -> Pool:
        return self._core.pool

    @property
    def _link(self) -> Link:
        return self._core.link

    def _ticket(self, operation: str) -> Ticket:
        return self._core.link.plain_ticket(operation)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # Another finalizer of the same garbage may still use the client, and then gets a new core.
        if not is_finalizing() and (core := getattr(self, "_cores", {}).pop(process(), None)):
            core.abandon()

    def __repr__(self) -> str:
        return f"<wardlock.Client of {', '.join(self._settings.addresses)}>"

    def session(
        self, *, ttl: Duration | None = None, serial: bool = False, metadata: Mapping[str, str] | None = None
    ) -> Session:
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
        return Session(Pool(self._link, self._pool.request | request, explicit=True), self._core.explicit, self)

    @property
    def lead(self) -> Lead:
        """`lead(name, function)` campaigns, calls `function(leadership)`, and does both again after each loss.

        The function must end when the leadership is lost: let it call `check` or `wait_lost`. With
        `await client.lead.aio(name, function)` it is a coroutine function, and a loss cancels it. If it ends while it
        leads, `lead` resigns, and returns its result or raises its exception.

        `lead` waits through outages, with a warning in the log, and raises `Closed` when the client is closed. It takes
        the `candidate`, `priority` and `metadata` of `campaign`.
        """
        return Lead(self)

    @property
    def once(self) -> Once:
        """`once(name, function, at_least=…)` runs a scheduled job on one of the hosts that call it.

        It calls `function(lock)` as `Request.run` does, and returns whether it has. The job is skipped while another
        run holds the lock, and until `at_least` has passed since the last run began, even if that run has failed or its
        process has exited. Choose `at_least` a little shorter than the job's period. With `at_most=…` the lock is lost
        after that time, so that a run that hangs does not stop all later ones.

        While another host is about to run the job, `once` waits, and takes the job over if that host ends first. In the
        same way, it leaves the job to the other hosts if it is interrupted or closed before it calls the function.

        The cluster records whether the function has raised an exception, so one that stops early must raise. If it
        returns a future, `once` waits for that, and raises its exception. Access rules must also allow the lock
        `NAME:once`. For a coroutine function, write `await client.once.aio(…)`.
        """
        return Once(self)

    @gated
    async def reset_job(self, name: str) -> None:
        """Delete the record of a job, so that it is due at once. That needs the right to break `NAME:once`."""
        try:
            await self._change("DELETE", job_path(name))
        except Error as error:
            if error.code != "no-such-job":
                raise

    @gated
    async def holders(self, name: str) -> tuple[Holder, ...]:
        """Return the holders of a lock. This is for display: only a guard tells you that you hold it."""
        return await _reads.holders(self._link, name)

    @gated
    async def leader(self, name: str) -> Leader | None:
        """Return the leader of an election, or `None` if it has none."""
        leader = await _reads.find(self._link, f"/leader/{segment(name)}", "no-leader")
        return Leader(leader["leaderId"], leader["fencingToken"]) if leader else None

    @gated
    async def instances(self, service: str, *, healthy: bool = False, tag: str | None = None) -> tuple[Instance, ...]:
        """Return the instances of a service: all, or only the healthy ones, or those with a tag."""
        return await _reads.instances(self._link, service, healthy="true" if healthy else None, tag=tag)

    @gated
    async def get(self, path: str) -> Entry | None:
        """Return a configuration value with its version, or `None` if the path has no value."""
        document = await _reads.find(self._link, f"/config/{segment(path)}", "no-such-path", attaches=True)
        return parse_entry(document) if document else None

    @gated
    async def snapshot(self, prefix: str = "") -> Snapshot:
        """Read all values under `prefix` in one step, with the token from which a `watch` gets the later changes.

        The client's `timeout` limits the wait for the first values, and does not interrupt a long transfer.
        """
        return await read_snapshot(self._link, prefix)

    @gated
    async def paths(self, prefix: str = "") -> list[str]:
        """Return the configuration paths that begin with `prefix`, in one step as `snapshot` does."""
        return await read_paths(self._link, prefix)

    @gated
    async def put(
        self, path: str, value: object, *, expected_version: int | None = None, content_type: str | None = None
    ) -> int:
        """Set a configuration value of up to 1 MiB, and return its new version.

        A `str` is stored as text, `bytes` as they are, and anything else as JSON; `get` returns the same type. The
        exception is `bytes` without a `content_type`, which keep the type that the path has been given, such as JSON.
        With the `content_type` of JSON, a `str` is a JSON string, and `None` is `null`. An `Entry` is stored as it was
        read, with its bytes and its type.

        Raises:
            TypeError: JSON cannot hold a part of the value, such as a set, or a key that is not a string.
            ValueError: The value is `None`, or has a number that is not finite.
            VersionMismatch: The path is not at `expected_version`. Version 0 means that it has no value.
        """
        body = {**encode_put(value, content_type), "expectedVersion": expected_version}
        return int((await self._change("PUT", f"/config/{segment(path)}", body, attaches=True))["version"])

    @gated
    async def delete(self, path: str, *, expected_version: int | None = None) -> bool:
        """Delete a configuration value, and return whether there was one. `expected_version` is as in `put`."""
        try:
            await self._change("DELETE", query(f"/config/{segment(path)}", expectedVersion=expected_version))
        except Error as error:
            if error.code != "no-such-path":
                raise
            return False
        return True

    @gated
    async def transact(
        self, *, compare: Iterable[txn.Comparison] = (), success: Iterable[txn.Op] = (), failure: Iterable[txn.Op] = ()
    ) -> txn.Result:
        """Run `success` if all comparisons hold, and otherwise `failure`, atomically. See `wardlock.txn`."""
        body = {"compare": [*compare], "success": [*success], "failure": [*failure], "uniqueKey": True}
        done = await self._change("POST", "/txn", body, attaches=True)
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
            since: The `token` of a `Snapshot` or of an earlier `Watch`, to continue from there.
        """
        self._runner.check()
        selection = {"prefix": prefix, "lock": lock, "election": election, "config": config, "service": service}
        if all(names is None for names in selection.values()):
            raise ValueError("name something to watch: prefix, lock, election, config or service")
        selection["kind"] = kind
        return await Watch(self._link, selection, since, self)._open()

    @operation
    async def cache_values(self, prefix: str) -> Cache[Entry]:
        """Load a cache that maps each configuration path under `prefix` to its entry.

        It shows all of a transaction or none of it. Each lookup gives an entry of its own, which parses its `value`
        at the first use.
        """
        return await Cache(ValueFollower(self._link, prefix), self)._open()

    @operation
    async def cache_locks(self, prefix: str) -> Cache[tuple[Holder, ...]]:
        """Load a cache that maps each held lock under `prefix` to its holders. It is for display and routing."""
        return await Cache(EventFollower(self._link, _sources.LOCKS, prefix), self)._open()

    @operation
    async def cache_services(self, prefix: str) -> Cache[tuple[Instance, ...]]:
        """Load a cache that maps each service under `prefix` to its instances, healthy or not, sorted by id.

        A change costs it an event and at most the read of one instance, however large the service is.
        """
        return await Cache(EventFollower(self._link, _sources.SERVICES, prefix), self)._open()

    @gated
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
        """Mark all guards lost, and wait up to `stop_timeout` for the guarded functions to end.

        Those are the functions of `lead`, `once`, `run` and the decorator. If one of them or its thread is the caller,
        this returns at once.

        It gives away no lock or leadership that is in use. Each stays held in the background until its function has
        ended, its `with` block is left, or you have released it. That does not keep the process from exiting.

        This waits for the cluster for at most 5 seconds. Open and later calls raise `Closed`. Closing twice does no
        harm.
        """
        await self._core.close()

    async def _change(self, method: str, path: str, body: Json | None = None, *, attaches: bool = False) -> Json:
        return await self._link.send(Call(method, path, body, key=new_key(), attaches=attaches))


class Session(Locker, Closing):
    """One session of the cluster, from `Client.session`. Unlike the client's own sessions it is not replaced when lost.

    Deadlock detection and the nested locks of a hierarchy need one.
    """

    def __init__(self, pool: Pool, siblings: set[Pool], client: object = None) -> None:
        self._own_pool, self._siblings = pool, siblings
        self._client = client  # A client that is collected closes itself.
        siblings.add(pool)

    @property
    def _pool(self) -> Pool:
        return self._own_pool

    @operation
    async def close(self) -> None:
        """End this session in the way in which `Client.close` ends all."""
        if not self._runner.closed:
            self._siblings.discard(self._pool)
            can_wait = not self._pool.waits_for_caller()
            sessions = self._pool.close("the session is closed")
            if can_wait:
                patience = RELEASE_PATIENCE if caller.get().has_given_up else None
                await asyncio.wait([self._runner.spawn(await_stops(sessions))], timeout=patience)


def _valid_ttl(ttl: Duration) -> float:
    if not 1 <= (ttl := seconds("ttl", ttl)) <= 24 * 3600:
        raise ValueError(f"ttl must be between 1 second and 24 hours, not {ttl!r}")
    return ttl
