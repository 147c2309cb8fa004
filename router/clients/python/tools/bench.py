"""Measures acquire and release with Wardlock, etcd or Redis. The arguments are in suite/README.md."""

import argparse
import asyncio
import json
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from importlib.metadata import version

import wardlock

WARM_UP = 1


def connect(system: str, address: str) -> tuple[str, Callable[[str], AbstractContextManager[object]]]:
    """Return the name of the library, and its function that makes a lock."""
    host, _, port = address.rpartition(":")
    if system == "etcd":
        import etcd3

        return f"etcd3 {version('etcd3')}", etcd3.client(host, int(port)).lock
    if system == "redis":
        import redis

        server = redis.Redis(host, int(port))
        return f"redis {version('redis')}", lambda name: server.lock(name, timeout=10)
    return f"wardlock {wardlock.__version__}", wardlock.Client(f"http://{address}").lock


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    parser.add_argument("system", choices=["wardlock", "wardlock-asyncio", "etcd", "redis"])
    parser.add_argument("address")
    parser.add_argument("in_flight", type=int)
    parser.add_argument("seconds", type=float)
    args = parser.parse_args()
    library, lock = connect(args.system, args.address)
    pairs, stop = [0] * args.in_flight, threading.Event()

    def thread(index: int) -> None:
        while not stop.is_set():
            with lock(f"bench/{os.getpid()}/{index}"):
                pass
            pairs[index] += 1

    async def task(index: int) -> None:
        while not stop.is_set():
            request = lock(f"bench/{os.getpid()}/{index}")
            assert isinstance(request, wardlock.Request)
            async with request:
                pass
            pairs[index] += 1

    async def tasks() -> None:
        await asyncio.gather(*map(task, range(args.in_flight)))

    with ThreadPoolExecutor(args.in_flight) as pool:
        if args.system == "wardlock-asyncio":
            workers = [pool.submit(lambda: asyncio.run(tasks()))]
        else:
            workers = [pool.submit(thread, index) for index in range(args.in_flight)]
        try:
            time.sleep(WARM_UP)
            before = sum(pairs), time.monotonic(), time.process_time()
            time.sleep(args.seconds)
            after = sum(pairs), time.monotonic(), time.process_time()
        finally:
            stop.set()
    for worker in workers:
        worker.result()
    figures = {name: round(after[i] - before[i], 3) for i, name in enumerate(["pairs", "seconds", "cpuSeconds"])}
    print(json.dumps({"library": library, **figures}))


if __name__ == "__main__":
    main()
