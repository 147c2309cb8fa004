"""Drives the client for the shared test suite, through its public API. The protocol is in suite/README.md."""

import asyncio
import contextlib
import json
import logging
import sys
import time
import traceback
from collections.abc import Coroutine, Mapping
from typing import Any

import wardlock
from wardlock import txn

Json = dict[str, Any]

objects: dict[int, Any] = {}
commands: dict[int, asyncio.Task[Json]] = {}
background: set[asyncio.Task[None]] = set()


def emit(id: int, **fields: object) -> None:
    print(json.dumps({"id": id, **fields}), flush=True)


def spawn(work: Coroutine[Any, Any, None]) -> None:
    background.add(task := asyncio.create_task(work))
    task.add_done_callback(background.discard)


def seconds(command: Json, field: str) -> float | None:
    return None if command.get(field) is None else command[field] / 1000


def text(data: bytes | None) -> str | None:
    return None if data is None else data.decode(errors="replace")


async def report_loss(id: int, guard: wardlock.Guard) -> None:
    await guard.wait_lost.aio()
    emit(id, event="lost")


async def report_events(id: int, watch: wardlock.Watch) -> None:
    with contextlib.suppress(wardlock.Closed):
        while True:
            try:
                event = await anext(watch)
            except wardlock.Gap:
                emit(id, event="gap")
            else:
                fields = {"token": event.token, "version": event.version, "value": text(event.data)}
                emit(id, event=event.type, name=event.name, **{k: v for k, v in fields.items() if v is not None})


async def hold(id: int, request: wardlock.Request[Any]) -> Any:
    guard = objects[id] = await request.acquire.aio()
    spawn(report_loss(id, guard))
    return guard


def view(kind: str, cache: Mapping[str, Any]) -> Json:
    if kind == "config":
        return {path: text(entry.data) for path, entry in cache.items()}
    if kind == "lock":
        return {name: max(holder.token for holder in holders) for name, holders in cache.items()}
    return {f"{service}/{each.id}": each.port for service, instances in cache.items() for each in instances}


class Audit:
    """Counts the states of a prefix, and those of them whose values do not add up to 0."""

    def __init__(self, cache: wardlock.Cache[wardlock.Entry]) -> None:
        self.cache = cache
        self.counts = {"cached": 0, "read": 0, "torn": 0}

    async def check_cache(self) -> None:
        with contextlib.suppress(wardlock.Closed):
            async for state in self.cache.changes():
                self.count("cached", state)

    async def check_snapshots(self, client: wardlock.Client, prefix: str) -> None:
        while True:
            try:
                self.count("read", await client.snapshot.aio(prefix))
            except wardlock.Closed:
                return
            except wardlock.Error as error:
                logging.info("a snapshot has failed: %s", error)
            await asyncio.sleep(0.02)

    def count(self, source: str, state: Mapping[str, wardlock.Entry]) -> None:
        self.counts[source] += 1
        self.counts["torn"] += sum(int(entry.value) for entry in state.values()) != 0


class JobError(Exception):
    """The failure of a job with `fails`."""


async def order(client: wardlock.Client, c: Json) -> Json:
    """Serve one request under a deadline, as a service would."""
    deadline, start, outcome = c["deadlineMs"] / 1000, time.monotonic(), None
    try:
        async with asyncio.timeout(deadline), client.lock(c["name"], wait=0.6 * deadline):
            await asyncio.sleep(c.get("workMs", 0) / 1000)
            outcome = "done"
    except TimeoutError:
        outcome = outcome or "unavailable"
    except wardlock.Error as error:
        outcome = outcome or error.code
    return {"outcome": outcome, "tookMs": round((time.monotonic() - start) * 1000)}


async def lock_nested(client: wardlock.Client, id: int, name: str) -> None:
    try:
        async with client.lock(name):
            pass
    except wardlock.Error as error:
        emit(id, event="nested", code=error.code)
    else:
        emit(id, event="nested", code="ok")


async def on_client(client: wardlock.Client, id: int, c: Json) -> Json:
    async def work(_: wardlock.Guard) -> None:
        emit(id, event="began", atMs=time.time_ns() // 1_000_000)
        try:
            if c.get("spawned"):
                spawn(lock_nested(client, id, c["nested"]))
            elif c.get("nested"):
                await lock_nested(client, id, c["nested"])
            if c.get("closes"):
                await client.close.aio()
            await asyncio.sleep(c["runMs"] / 1000)
        finally:
            await asyncio.sleep(c["stopMs"] / 1000)
            emit(id, event="finished", atMs=time.time_ns() // 1_000_000)
        if c.get("fails"):
            raise JobError

    match c["op"]:
        case "order":
            return await order(client, c)
        case "run":
            await client.lock(c["name"]).run.aio(work)
        case "lead":
            await client.lead.aio(c["name"], work)
        case "once":
            at_most = c["atMostMs"] / 1000 if "atMostMs" in c else None
            try:
                return {"ran": await client.once.aio(c["name"], work, at_least=c["atLeastMs"] / 1000, at_most=at_most)}
            except JobError:
                return {"ran": True}
        case "resetJob":
            await client.reset_job.aio(c["name"])
        case "close":
            await client.close.aio()
        case "lock":
            request = client.lock(
                c["name"],
                wait=seconds(c, "waitMs"),
                mode="shared" if c.get("mode") == "shared" else "exclusive",
                permits=c.get("permits"),
                hierarchy=c.get("hierarchy", False),
                lease=seconds(c, "leaseMs"),
                priority=c.get("priority", 0),
            )
            return {"token": (await hold(id, request)).token}
        case "lockAll":
            locks = await hold(id, client.lock_all(c["names"], wait=seconds(c, "waitMs")))
            return {"tokens": [locks.tokens[name] for name in c["names"]]}
        case "campaign":
            return {"token": (await hold(id, client.campaign(c["name"], c["candidate"]))).token}
        case "leader":
            leader = await client.leader.aio(c["name"])
            return {"leader": leader and leader.id}
        case "put":
            return {"version": await client.put.aio(c["path"], c["value"], expected_version=c.get("expectedVersion"))}
        case "get":
            entry = await client.get.aio(c["path"])
            return {"value": entry.value, "version": entry.version} if entry else {"value": None, "version": 0}
        case "snapshot":
            snapshot = await client.snapshot.aio(c["prefix"])
            return {"entries": view("config", snapshot), "token": snapshot.token}
        case "copy":
            entry = await client.get.aio(c["from"])
            result = await client.transact.aio(
                compare=[txn.equals(c["from"], entry)], success=[txn.put(c["to"], entry)]
            )
            return {"same": result.succeeded}
        case "edit":
            await client.put.aio(c["path"], c["value"].encode())
        case "audit":
            audit = objects[id] = Audit(await client.cache_values.aio(c["prefix"]))
            spawn(audit.check_cache())
            spawn(audit.check_snapshots(client, c["prefix"]))
        case "delete":
            await client.delete.aio(c["path"])
        case "txn":
            compare = [txn.version(c["path"], c["version"])]
            if c.get("guard") is not None:
                compare.append(txn.held(objects[c["guard"]]))
            result = await client.transact.aio(compare=compare, success=[txn.put(c["path"], c["value"])])
            return {"succeeded": result.succeeded}
        case "register":
            health = c.get("health", "passing")
            await hold(id, client.register(c["service"], c["instance"], c["address"], c["port"], health=health))
        case "instances":
            return {"instances": [instance.id for instance in await client.instances.aio(c["service"])]}
        case "watch":
            spawn(report_events(id, await client.watch.aio(kind=c["kind"], prefix=c["prefix"], since=c["since"])))
        case "cache":
            load: Any = {"config": client.cache_values, "lock": client.cache_locks, "service": client.cache_services}
            objects[id] = c["kind"], await load[c["kind"]].aio(c["prefix"])
        case op:
            raise ValueError(f"unknown op {op!r}")
    return {}


def connect(c: Json) -> wardlock.Client:
    try:
        return wardlock.Client(
            c.get("addresses"),
            in_order=c.get("inOrder"),
            certs=c.get("certs"),
            token_file=c.get("tokenFile"),
            client_id=c["clientId"],
            ttl=c["ttlMs"] / 1000,
            timeout=60,
            stop_timeout=c.get("stopTimeoutMs", 10_000) / 1000,
        )
    except ValueError as error:
        raise wardlock.Error(str(error), "invalid") from error


async def run(id: int, c: Json) -> Json:
    target: Any = objects.get(c.get("of", -1))
    match c["op"]:
        case "connect":
            objects[id] = connect(c)
        case "cancel":
            if command := commands.get(c["of"]):
                command.cancel()
        case "state":
            return {"state": target.state}
        case "renew":
            await target.renew.aio(seconds(c, "leaseMs"))
        case "proclaim":
            await target.proclaim.aio(c["value"])
        case "setHealth":
            await target.set_health.aio(c["health"])
        case "unlock":
            await target.release.aio()
        case "view" if isinstance(target, Audit):
            return {**target.counts, "entries": view("config", target.cache)}
        case "view":
            return {"ageMs": round(target[1].age * 1000), "entries": view(*target)}
        case _:
            return await on_client(target, id, c)
    return {}


async def respond(id: int) -> None:
    try:
        emit(id, ok=await commands[id])
    except asyncio.CancelledError:
        emit(id, error="cancelled", message="the task was cancelled")
    except wardlock.Error as error:
        emit(id, error=error.code, message=str(error))
    except Exception:
        emit(id, error="driver", message=traceback.format_exc())
    del commands[id]


async def main() -> None:
    logging.basicConfig(level=logging.INFO)
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        command = json.loads(line)
        commands[command["id"]] = asyncio.create_task(run(command["id"], command))
        spawn(respond(command["id"]))


if __name__ == "__main__":
    asyncio.run(main())
