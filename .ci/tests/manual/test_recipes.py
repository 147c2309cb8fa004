"""Checks what router/RECIPES.md says about failures. `run` saves the page's programs, and starts the cluster."""

# The programs and their libraries exist only in the environment that `run` prepares.
# mypy: disable-error-code="import-not-found"

import asyncio
import contextlib
import logging
import os
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import flags
import moving
import orders
import partitions
import redis.asyncio as redis
import tenants
import wardlock
import wardlock.testing
from manual_pages import dev_cluster

PATIENCE = 30


async def eventually(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(PATIENCE):
        while not holds():
            await asyncio.sleep(0.02)


async def hang(*_: object) -> None:
    await asyncio.Event().wait()


class Recipe(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        logging.disable(logging.WARNING)
        self.client = self.connect()

    def connect(self, *address: str, **settings: object) -> Any:
        return self.enterContext(wardlock.Client(*address, **settings))

    def without_cluster(self) -> Any:
        """Returns a client of a gateway that accepts connections, and never answers."""
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.enterContext(patch("wardlock._link.TRY_TIMEOUT", 0.3))
        return self.connect(f"http://127.0.0.1:{silent.getsockname()[1]}")

    def start[T](self, work: Awaitable[T]) -> asyncio.Future[T]:
        task = asyncio.ensure_future(work)

        async def stop() -> None:
            task.cancel()
            await asyncio.wait([task])

        self.addAsyncCleanup(stop)
        return task


class Orders(Recipe):
    def setUp(self) -> None:
        super().setUp()
        orders.db.execute("UPDATE orders SET state = 'open', token = 0")
        # A slow machine must not look like an outage.
        self.enterContext(patch("wardlock._link.WAIT_GRACE", PATIENCE))

    def state(self) -> str:
        return str(orders.db.execute("SELECT state FROM orders").fetchone()[0])

    async def test_a_busy_order_is_told_apart_from_an_outage(self) -> None:
        async with self.connect().lock("orders/42"):
            responses = await asyncio.gather(
                orders.close_order(self.client, 42, "paid"), orders.close_order(self.without_cluster(), 42, "paid")
            )
        self.assertEqual((responses, self.state()), (["429 the order is busy", "503 try again"], "open"))

    async def test_the_deadline_ends_a_request_that_hangs(self) -> None:
        with patch("orders.DEADLINE", 0.5), patch("orders.review", hang):
            self.assertEqual(await orders.close_order(self.client, 42, "paid"), "503 try again")
        with patch("orders.DEADLINE", PATIENCE):
            self.assertEqual(await orders.close_order(self.client, 42, "cancelled"), "200 cancelled")

    async def test_a_paused_request_cannot_write_once_the_next_holder_has_read(self) -> None:
        rival = self.connect()

        async def pause(order: int) -> None:
            self.assertGreater(orders.db.execute("SELECT token FROM orders").fetchone()[0], 0, "it has read without its token")
            # This blocks the event loop, so only the lease frees the lock, and only the token stops the write.
            with rival.lock("orders/42", wait=PATIENCE) as lock:
                self.assertEqual(orders.save(order, lock.token), "open")

        with patch("orders.DEADLINE", 1), patch("orders.review", pause):
            self.assertEqual(await orders.close_order(self.client, 42, "paid"), "503 try again")
        self.assertEqual(self.state(), "open")


class Partitions(Recipe):
    def setUp(self) -> None:
        super().setUp()
        self.consumers: dict[int, Any] = {}
        self.overlaps: list[int] = []
        self.enterContext(patch("partitions.consume", self.consume))

    async def consume(self, partition: int, leadership: Any) -> None:
        if partition in self.consumers:
            self.overlaps.append(partition)
        self.consumers[partition] = leadership
        try:
            await hang()
        finally:
            await asyncio.sleep(0.1)  # The next owner must wait for a consumer that is slow to stop.
            del self.consumers[partition]

    def join(self, name: str) -> asyncio.Future[None]:
        return self.start(partitions.work(self.connect(client_id=name), name))

    async def settle(self, *workers: str) -> None:
        """Waits until each partition is led by its owner."""

        def is_led(partition: int) -> bool:
            leader = self.client.leader(f"consumers/{partition}")
            return bool(leader and leader.id == partitions.owner(partition, list(workers)))

        await eventually(lambda: all(map(is_led, partitions.PARTITIONS)))

    async def test_no_partition_has_two_consumers_while_workers_come_and_go(self) -> None:
        ann = self.join("ann")
        await self.settle("ann")
        self.join("bob")
        self.join("cy")
        await self.settle("ann", "bob", "cy")
        ann.cancel()
        await self.settle("bob", "cy")
        await eventually(lambda: len(self.consumers) == len(partitions.PARTITIONS))
        self.assertEqual(self.overlaps, [])

    async def test_a_lost_partition_is_consumed_again_with_a_higher_token(self) -> None:
        self.join("ann")
        await eventually(lambda: 0 in self.consumers)
        lost = self.consumers[0]
        await asyncio.to_thread(wardlock.testing.lose, lost)
        await eventually(lambda: self.consumers.get(0, lost).token > lost.token)
        self.assertEqual(self.overlaps, [])

    async def test_the_partitions_of_a_killed_worker_move(self) -> None:
        program = "import asyncio, partitions as p; asyncio.run(p.work(p.wardlock.Client(client_id='bob', ttl=2), 'bob'))"
        bob = self.enterContext(subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.DEVNULL))
        self.addCleanup(bob.kill)
        self.join("ann")
        await self.settle("ann", "bob")
        bob.kill()
        await self.settle("ann")
        await eventually(lambda: len(self.consumers) == len(partitions.PARTITIONS))


class Tenants(Recipe):
    async def test_the_limit_holds_across_servers(self) -> None:
        finish, running = asyncio.Event(), list[None]()

        async def work() -> None:
            running.append(None)
            await finish.wait()

        servers = [self.client, self.connect(), self.connect()]
        exports = [self.start(tenants.export(server, "acme", work)) for server in servers * 3]
        await eventually(lambda: len(running) + sum(export.done() for export in exports) == len(exports))
        self.assertEqual(len(running), 2)
        self.assertEqual(await tenants.export(self.client, "globex", lambda: asyncio.sleep(0)), "200 exported")
        finish.set()
        self.assertEqual((await asyncio.gather(*exports)).count("200 exported"), 2)

    async def test_an_export_that_hangs_gives_its_permit_back(self) -> None:
        with patch("tenants.LONGEST_EXPORT", 0.3):
            self.assertEqual(await tenants.export(self.client, "initech", hang), "503 try again")
        async with self.client.lock("exports/initech", permits=1, wait=PATIENCE):
            pass

    async def test_no_export_starts_during_an_outage(self) -> None:
        self.assertEqual(await tenants.export(self.without_cluster(), "acme", self.fail), "503 try again")


class Flags(Recipe):
    async def test_flags_start_off_during_an_outage_and_outlast_the_next(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            address = f"127.0.0.1:{free.getsockname()[1]}"
        options = ["--nodes", "1", "--listen-http", address, "--data-dir", self.enterContext(tempfile.TemporaryDirectory())]
        with self.assertLogs() as log:
            logging.disable(logging.NOTSET)
            current = flags.Flags(self.connect(f"http://{address}", timeout=0.3), patience=0.1)
            await eventually(lambda: any("cannot load" in line for line in log.output))
        logging.disable(logging.WARNING)
        self.assertFalse(current.is_on("search", "ann"))
        for percentage in (100, 0):
            with dev_cluster(Path("wardlock"), dict(os.environ), *options) as url, wardlock.Client(url) as operator:
                operator.put("flags/search", percentage)
                await eventually(lambda: current.is_on("search", "ann") == bool(percentage))
            await asyncio.sleep(0.2)
            self.assertEqual(current.is_on("search", "ann"), bool(percentage))

    async def test_a_wrong_value_turns_off_only_its_own_flag(self) -> None:
        self.client.put("flags/other", "100\n")
        current = flags.Flags(self.client, PATIENCE)
        for wrong in ("half", "250", "-1", b"\xff", {"percent": 100}):
            self.client.put("flags/beta", 100)
            await eventually(lambda: current.is_on("beta", "ann"))
            self.client.put("flags/beta", wrong)
            await eventually(lambda: not current.is_on("beta", "ann"))
            self.assertTrue(current.is_on("other", "ann"))


@contextlib.contextmanager
def redis_server() -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    with tempfile.TemporaryDirectory() as place:
        path = Path(place, "socket")
        command = ["redis-server", "--port", "0", "--unixsocket", str(path), "--save", ""]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                while not path.exists() and server.poll() is None:
                    time.sleep(0.02)
                yield server, str(path)
            finally:
                server.kill()


class Moving(Recipe):
    async def asyncSetUp(self) -> None:
        self.server, path = self.enterContext(redis_server())
        self.old = await self.enterAsyncContext(redis.Redis(unix_socket_path=path, retry=None))
        self.workers = self.most_workers = 0

    def service(self, phase: str) -> Any:
        return moving.Locks(phase, self.old, self.connect())

    async def work(self, seconds: float = 0.02) -> None:
        self.workers += 1
        self.most_workers = max(self.most_workers, self.workers)
        try:
            await asyncio.sleep(seconds)
        finally:
            self.workers -= 1

    async def compete(self, services: list[Any]) -> None:
        await asyncio.gather(*(service.run("report", PATIENCE, self.work) for service in services))

    async def test_no_work_overlaps_on_the_way_there_and_back(self) -> None:
        services = [self.service("old") for _ in range(3)]
        for phase in ("both", "new", "both", "old"):
            for service in services:
                service.phase = phase
                await self.compete(services)
        self.assertEqual(self.most_workers, 1)

    async def test_the_work_stops_before_its_redis_lock_expires(self) -> None:
        with patch("moving.REDIS_LEASE", 2):
            slow = self.start(self.service("both").run("report", PATIENCE, lambda: self.work(PATIENCE)))
            await eventually(lambda: self.workers)
        await self.compete([self.service("old")])
        with self.assertRaises((TimeoutError, moving.LockError)):
            await slow
        self.assertEqual(self.most_workers, 1)

    async def test_the_work_stops_when_its_wardlock_lock_is_lost(self) -> None:
        service = moving.Locks("both", self.old, self.connect(ttl=3))
        slow = self.start(service.run("report", PATIENCE, lambda: self.work(PATIENCE)))
        await eventually(lambda: self.workers)
        await self.client.call.aio("POST", "/locks/report/break", {"reason": "test"})
        with self.assertRaises(wardlock.LockLost):
            await slow
        self.assertEqual((self.workers, await self.old.exists("report")), (0, 0))

    async def test_a_redis_that_forgets_its_locks_does_no_harm_after_the_first_round(self) -> None:
        slow = self.start(self.service("both").run("report", PATIENCE, lambda: self.work(PATIENCE)))
        await eventually(lambda: self.workers)
        await self.old.flushall()
        for phase in ("both", "new"):
            with self.assertRaises(wardlock.NotAcquired):
                await self.service(phase).run("report", 0, self.work)
        slow.cancel()
        with self.assertRaises(moving.LockError):
            await slow

    async def test_no_work_starts_while_either_system_is_down(self) -> None:
        with self.assertRaises(wardlock.Unavailable):
            await moving.Locks("both", self.old, self.without_cluster()).run("report", 0, self.work)
        self.server.kill()
        self.server.wait()
        with self.assertRaises(redis.ConnectionError):
            await self.service("both").run("report", PATIENCE, self.work)
        self.assertEqual(self.most_workers, 0)
