"""Redis with a replica, and Wardlock with three nodes and two routers. Each is behind one address, and has faults."""

import itertools
import json
import random
import socket
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

HOST = "127.0.0.1"
PATIENCE = 90
SHARDS = 3
# Below the ephemeral range, so that no outgoing connection takes the port of a server that is down.
PORTS = iter(range(random.randrange(23_000, 23_700), 24_000))

# A fault is prepared on entry. The function that it yields strikes, and returns when the servers have recovered.
Fault = Callable[[], AbstractContextManager[Callable[[], None]]]


def free_port() -> int:
    for port in PORTS:
        with suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind((HOST, port))
            udp.bind((HOST, port))
            return port
    raise RuntimeError("no port is free")


def wait_until(what: str, is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with suppress(OSError, redis.RedisError):
            if is_true():
                return
        time.sleep(0.05)
    raise TimeoutError(f"waited {PATIENCE} s until {what}")


def connect(port: int) -> redis.Redis:
    return redis.Redis(HOST, port, decode_responses=True, socket_timeout=PATIENCE, retry=Retry(NoBackoff(), 0))


class Process:
    """A server that can be killed and started again. Its output goes to NAME.log."""

    def __init__(self, stack: ExitStack, place: Path, name: str, command: list[str]) -> None:
        self.place, self.name, self.command = place, name, command
        self.start()
        stack.callback(self.kill)

    def start(self) -> None:
        with (self.place / f"{self.name}.log").open("a") as log:
            self.child = subprocess.Popen(self.command, cwd=self.place, stdout=log, stderr=log)

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


class Balancer:
    """Forwards each connection to the next target that accepts it."""

    def __init__(self, targets: list[int]) -> None:
        self.targets, self.port = targets, free_port()
        self.drops_replies = False
        threading.Thread(target=self.accept, args=[socket.create_server((HOST, self.port))], daemon=True).start()

    def accept(self, listener: socket.socket) -> None:
        for turn in itertools.count():
            client, _ = listener.accept()
            first = turn % len(self.targets)
            targets = self.targets[first:] + self.targets[:first]
            threading.Thread(target=self.serve, args=[client, targets], daemon=True).start()

    def serve(self, client: socket.socket, targets: list[int]) -> None:
        with client:
            for port in targets:
                with suppress(ConnectionRefusedError), socket.create_connection((HOST, port)) as server:
                    replies = threading.Thread(target=self.copy, args=[server, client, True], daemon=True)
                    replies.start()
                    self.copy(client, server, False)
                    return replies.join()

    def copy(self, source: socket.socket, sink: socket.socket, are_replies: bool) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65_536):
                if not (are_replies and self.drops_replies):
                    sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class RedisServer:
    def __init__(self, stack: ExitStack, place: Path, port: int, *options: str) -> None:
        command = ["redis-server", "--bind", HOST, "--port", str(port), "--save", "", *options]
        self.process = Process(stack, place, f"redis-{port}", command)
        self.port, self.client = port, connect(port)
        wait_until("Redis answers", self.client.ping)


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
        wait_until("the replica is in sync", lambda: primary.set("synced", 1) and primary.wait(1, 100))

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


class Wardlock:
    name = "Wardlock"

    def __init__(self, stack: ExitStack, place: Path, binary: str) -> None:
        self.binary, self.place = binary, place
        addresses = {node: f"{HOST}:{free_port()}" for node in (1, 2, 3)}
        self.seeds = ",".join(addresses.values())
        self.run("certs --dir certs --client " + " ".join(f"--node {node}=localhost" for node in addresses))
        peers = ",".join(f"{node}={address}" for node, address in addresses.items())

        def start(name: str, words: str) -> Process:
            return Process(stack, place, name, [binary, *words.split(), "--certs", "certs"])

        # With the default timeouts, the programs' own load could cause elections on a small machine.
        shared = f"--shards {SHARDS} --peers {peers} --election-min-ms 800 --election-max-ms 1200"
        self.nodes = {
            n: start(f"node-{n}", f"node --node {n} --data-dir {n} {shared} --listen-quic {at} --listen-http {at}")
            for n, at in addresses.items()
        }
        wait_until("the cluster is founded", lambda: "ready" in (place / "node-1.log").read_text())
        self.ports, self.http = [free_port(), free_port()], [free_port(), free_port()]
        seeds = " ".join(f"--seed {at}" for at in addresses.values())
        self.routers = [
            start(f"router-{port}", f"router {seeds} --http {HOST}:{http} --redis-listen {HOST}:{port}")
            for port, http in zip(self.ports, self.http, strict=True)
        ]
        self.settle()
        self.front = Balancer(self.ports)
        self.faults: dict[str, Fault] = {
            "each leader is killed": self.kill_leaders,
            "a follower lags, and each leader is killed": self.lag_and_kill_leaders,
            "each gateway is killed": self.kill_gateways,
        }

    def run(self, words: str) -> str:
        return subprocess.check_output([self.binary, *words.split()], cwd=self.place, text=True)

    def settle(self) -> None:
        for index in range(len(self.routers)):
            self.wait_for_router(index)
        self.run(f"cluster wait --nodes 3 --timeout {PATIENCE}s --server {self.seeds} --certs certs")

    def wait_for_router(self, index: int) -> None:
        wait_until("the router serves locks", lambda: connect(self.ports[index]).exists(*"abcdefgh") == 0)

    def leader(self, shard: int) -> int:
        leaders = []

        def has_leader() -> bool:
            with urllib.request.urlopen(f"http://{HOST}:{self.http[0]}/api/v1/cluster/shards") as response:
                leaders.append(json.load(response)["shards"][shard]["leader"])
            return leaders[-1] is not None

        wait_until("the shard has a leader", has_leader)
        return int(leaders[-1])

    def kill_each_leader(self, lagging: Process | None = None) -> None:
        for shard in range(SHARDS):
            leader = self.nodes[self.leader(shard)]
            leader.kill()
            if lagging and shard == 0:
                lagging.start()
            # The other two nodes must take over.
            self.wait_for_router(0)
            leader.start()
            self.settle()

    @contextmanager
    def kill_leaders(self) -> Iterator[Callable[[], None]]:
        yield self.kill_each_leader

    @contextmanager
    def lag_and_kill_leaders(self) -> Iterator[Callable[[], None]]:
        follower = self.nodes[self.leader(0) % 3 + 1]
        follower.kill()
        yield lambda: self.kill_each_leader(follower)

    @contextmanager
    def kill_gateways(self) -> Iterator[Callable[[], None]]:
        def strike() -> None:
            for index, router in enumerate(self.routers):
                router.kill()
                router.start()
                self.wait_for_router(index)

        yield strike
