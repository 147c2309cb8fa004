"""The features with Wardlock's blocking methods."""

import contextlib
from collections.abc import Iterator

import wardlock
from wardlock import txn

from .workload import ADDRESS, PORT, Features, Workload, expect

LIBRARY = f"wardlock {wardlock.__version__}"


@contextlib.contextmanager
def connect(address: str, workload: Workload) -> Iterator[Features]:
    with wardlock.Client(f"http://{address}") as client:
        yield Wardlock(client, workload)


class Wardlock(Features):
    def __init__(self, client: wardlock.Client, workload: Workload) -> None:
        super().__init__(workload)
        self._client = client
        self._watchers: list[wardlock.Watch] = []

    def lock(self, caller: int) -> None:
        with self._client.lock(self.workload.name(caller)):
            pass

    def lock_set(self, caller: int) -> None:
        with self._client.lock_all(self.workload.names(caller)):
            pass

    def campaign(self, caller: int) -> None:
        with self._client.campaign(self.workload.name(caller), "candidate"):
            pass

    def session(self, _: int) -> None:
        """A `Session` opens only with its first lock, so this makes the two calls that it would make."""
        opened = self._client.call("POST", "/sessions", {"clientId": "bench", "ttl": 10})
        self._client.call("DELETE", f"/sessions/{opened['sessionId']}")

    def register(self, caller: int) -> None:
        with self._client.register(self.workload.name(caller), "0", ADDRESS, PORT):
            pass

    def get(self, caller: int) -> None:
        entry = self._client.get(self.workload.path(caller))
        expect(entry.data if entry else None, len(self.workload.value))

    def put(self, caller: int, index: int = 0) -> None:
        self._client.put(self.workload.path(caller, index), self.workload.value)

    def txn_put(self, caller: int) -> None:
        self._client.transact(success=[txn.put(path, self.workload.value) for path in self.workload.paths(caller)])

    def txn_get(self, caller: int) -> None:
        result = self._client.transact(success=[txn.get(path) for path in self.workload.paths(caller)])
        expect([entry.data for entry in result.entries], self.workload.count)

    def list(self, _: int) -> None:
        expect(self._client.paths(self.workload.prefix), self.workload.count)

    def cache(self, _: int) -> None:
        with self._client.cache_values(self.workload.prefix) as cache:
            expect(cache, self.workload.count)
            expect(cache[self.workload.path(0, self.workload.count - 1)].data, len(self.workload.value))

    def watch(self, caller: int) -> None:
        self.put(caller)
        for watcher in self._watchers:
            expect(next(watcher).data, len(self.workload.value))

    def lookup(self, _: int) -> None:
        expect(self._client.instances(self.workload.name(0)), self.workload.count)

    def exists(self, path: str) -> bool:
        return self._client.get(path) is not None

    def add_watcher(self) -> None:
        self._watchers.append(self._client.watch(prefix=self.workload.prefix, kind="config"))

    def add_instance(self, caller: int, index: int) -> None:
        self._client.register(self.workload.name(caller), str(index), ADDRESS, PORT).acquire()
