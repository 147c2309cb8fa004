"""Redis with a replica behind one address, and its faults."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import redis
from fronts.faults import Fault
from fronts.processes import HOST, PATIENCE, Balancer, Process, free_port, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry


def connect(port: int) -> redis.Redis:
    return redis.Redis(HOST, port, decode_responses=True, socket_timeout=PATIENCE, retry=Retry(NoBackoff(), 0))


class RedisServer:
    def __init__(self, stack: ExitStack, place: Path, port: int, *options: str) -> None:
        command = ["redis-server", "--bind", HOST, "--port", str(port), "--save", "", *options]
        self.process = Process(stack, place, f"redis-{port}", command)
        self.port, self.client = port, connect(port)
        wait_until("Redis answers", self.client.ping, redis.RedisError)


class Redis:
    name = "Redis"

    def __init__(self, stack: ExitStack, place: Path) -> None:
        self.stack, self.place = stack, place
        self.primary = self.start(free_port())
        self.front, self.link = Balancer([self.primary.port]), Balancer([self.primary.port])
        self.add_replica(free_port())
        self.faults: dict[str, Fault] = {
            "the primary is killed": self.kill_primary,
            "the replica lags, and the primary is killed": self.lag_and_kill_primary,
        }

    def start(self, port: int, *options: str) -> RedisServer:
        return RedisServer(self.stack, self.place, port, "--repl-diskless-sync-delay", "0", *options)

    def add_replica(self, port: int) -> None:
        self.replica = self.start(port, "--replicaof", HOST, str(self.link.port), "--dbfilename", f"{port}.rdb")
        primary = self.primary.client
        wait_until(
            "the replica is in sync", lambda: primary.set("synced", 1) and primary.wait(1, 100), redis.RedisError
        )

    def promote(self) -> None:
        old, self.primary = self.primary, self.replica
        old.process.kill()
        self.primary.client.replicaof("NO", "ONE")
        self.front.targets = self.link.targets = [self.primary.port]
        self.link.drops_replies = False
        self.add_replica(old.port)

    @contextmanager
    def kill_primary(self) -> Iterator[Callable[[], None]]:
        yield self.promote

    @contextmanager
    def lag_and_kill_primary(self) -> Iterator[Callable[[], None]]:
        self.link.drops_replies = True
        yield self.promote
