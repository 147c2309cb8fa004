"""The features with python-etcd3, in its maintained fork `etcd-sdk-python`.

The original loads only with a protobuf that is written in Python, which would be unfair to etcd. The library has a
recipe for locks. Elections and services follow the recipes of etcd's Go client, with one lease for all callers.
"""

import contextlib
import json
from collections.abc import Iterator
from importlib.metadata import version
from typing import Any

import pyetcd

from .workload import ADDRESS, PORT, Features, Workload, expect

LIBRARY = f"etcd-sdk-python {version('etcd-sdk-python')}"
TTL = 600
"""It outlasts a measurement, because the library sends no keep-alives by itself."""


@contextlib.contextmanager
def connect(address: str, workload: Workload) -> Iterator[Features]:
    host, _, port = address.rpartition(":")
    options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
    with pyetcd.client(host, int(port), timeout=60, grpc_options=options) as client:
        lease = client.lease(TTL)
        yield Etcd(client, lease, workload)
        lease.revoke()


class Etcd(Features):
    def __init__(self, client: Any, lease: Any, workload: Workload) -> None:
        super().__init__(workload)
        self._client, self._lease, self._ops = client, lease, client.transactions
        self._watchers: list[Iterator[Any]] = []

    def lock(self, caller: int) -> None:
        self._acquire(self.workload.name(caller)).release()

    def lock_set(self, caller: int) -> None:
        """There is no recipe for a set, so this takes the locks in order."""
        for lock in [self._acquire(name) for name in self.workload.names(caller)]:
            lock.release()

    def campaign(self, caller: int) -> None:
        """The candidate with the oldest key leads."""
        client, ops, prefix = self._client, self._ops, f"{self.workload.name(caller)}/"
        key = f"{prefix}{self._lease.id:x}"
        _, [put] = client.transaction([ops.create(key) == 0], [ops.put(key, "candidate", self._lease)], [ops.get(key)])
        candidates = client.get_prefix_response(prefix, sort_order="ascend", sort_target="create", limit=1)
        expect([each for each in candidates.kvs if each.key.decode() == key], 1)
        client.transaction([ops.create(key) == put.response_put.header.revision], [ops.delete(key)], [])

    def session(self, _: int) -> None:
        self._client.lease(TTL).revoke()

    def register(self, caller: int) -> None:
        self.add_instance(caller, 0)
        self._client.delete(f"{self.workload.name(caller)}/0")

    def get(self, caller: int) -> None:
        value, _ = self._client.get(self.workload.path(caller))
        expect(value, len(self.workload.value))

    def put(self, caller: int, index: int = 0) -> None:
        self._client.put(self.workload.path(caller, index), self.workload.value)

    def txn_put(self, caller: int) -> None:
        puts = [self._ops.put(path, self.workload.value) for path in self.workload.paths(caller)]
        self._client.transaction([], puts, [])

    def txn_get(self, caller: int) -> None:
        _, results = self._client.transaction([], [self._ops.get(path) for path in self.workload.paths(caller)], [])
        expect([value for [(value, _)] in results], self.workload.count)

    def list(self, _: int) -> None:
        response = self._client.get_prefix_response(self.workload.prefix, keys_only=True)
        expect([each.key.decode() for each in response.kvs], self.workload.count)

    def cache(self, _: int) -> None:
        """Read the prefix into a dict, and watch it from that revision."""
        client, prefix = self._client, self.workload.prefix
        response = client.get_prefix_response(prefix)
        values = {each.key.decode(): each.value for each in response.kvs}
        watch = client.add_watch_prefix_callback(prefix, lambda _: None, start_revision=response.header.revision + 1)
        expect(values, self.workload.count)
        client.cancel_watch(watch)

    def watch(self, caller: int) -> None:
        self.put(caller)
        for watcher in self._watchers:
            expect(next(watcher).value, len(self.workload.value))

    def lookup(self, _: int) -> None:
        response = self._client.get_prefix_response(f"{self.workload.name(0)}/")
        expect({each.key.decode(): json.loads(each.value) for each in response.kvs}, self.workload.count)

    def exists(self, path: str) -> bool:
        return bool(self._client.get_response(path, count_only=True).count)

    def add_watcher(self) -> None:
        events, _ = self._client.watch_prefix(self.workload.prefix)
        self._watchers.append(events)

    def add_instance(self, caller: int, index: int) -> None:
        instance = json.dumps({"address": ADDRESS, "port": PORT})
        self._client.put(f"{self.workload.name(caller)}/{index}", instance, self._lease)

    def _acquire(self, name: str) -> Any:
        lock = self._client.lock(name)
        lock.acquire(timeout=None)
        return lock
