"""The inputs of a feature, and what both systems do with them in the same way."""

import base64
import itertools
import os
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable, Sized
from concurrent.futures import ThreadPoolExecutor

Operation = Callable[[int], object]
"""One whole operation of the caller with this number."""

ADDRESS, PORT = "10.0.0.7", 8080
"""Those of each instance."""


class Workload:
    """`count` is the number of locks, paths, watchers or instances of one operation."""

    def __init__(self, feature: str, callers: int, count: int, size: int) -> None:
        self.feature, self.callers, self.count = feature, callers, count
        self.value = base64.b64encode(os.urandom(size))[:size]
        """Text that does not compress well."""
        self.prefix = f"bench/{feature}-{count}-{size}/"
        """It is the same in each run, so that the stored data does not grow with the runs."""
        self._run = uuid.uuid4().hex[:8]

    def path(self, caller: int, index: int = 0) -> str:
        return f"{self.prefix}{caller}/{index}"

    def paths(self, caller: int) -> list[str]:
        return [self.path(caller, index) for index in range(self.count)]

    def name(self, caller: int, index: int = 0) -> str:
        """Return a name of a lock or a service that no earlier run can have left in use."""
        return f"bench-{self._run}-{caller}-{index}"

    def names(self, caller: int) -> list[str]:
        return [self.name(caller, index) for index in range(self.count)]


class Features(ABC):
    """One system's methods for the features. Each has the name of its feature, and does one operation."""

    def __init__(self, workload: Workload) -> None:
        self.workload = workload

    def prepare(self) -> Operation:
        """Store what the workload's feature needs, and return its operation."""
        workload = self.workload
        match workload.feature:
            case "get" | "txn-get":
                _for_each(self.put, workload.callers, workload.count)
            case "list" | "cache" if not self.exists(workload.path(0, workload.count - 1)):
                _for_each(self.put, 1, workload.count - 1)
                self.put(0, workload.count - 1)
            case "watch":
                for _ in range(workload.count):
                    self.add_watcher()
            case "lookup":
                _for_each(self.add_instance, 1, workload.count)
        operation: Operation = getattr(self, workload.feature.replace("-", "_"))
        return operation

    def contend(self, _: int) -> None:
        self.lock(0)

    @abstractmethod
    def lock(self, caller: int) -> None: ...

    @abstractmethod
    def put(self, caller: int, index: int = 0) -> None: ...

    @abstractmethod
    def exists(self, path: str) -> bool: ...

    @abstractmethod
    def add_watcher(self) -> None: ...

    @abstractmethod
    def add_instance(self, caller: int, index: int) -> None: ...


def expect(result: Sized | None, size: int) -> None:
    """Check that a call has returned all the items or bytes that it should."""
    if result is None or len(result) != size:
        raise RuntimeError(f"got {len(result or ())} items or bytes instead of {size}")


def _for_each(function: Callable[[int, int], None], callers: int, count: int) -> None:
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(lambda item: function(*item), itertools.product(range(callers), range(count))))
