"""Takes locks with the Python library that its first argument names. The protocol is described in ../lockers.py."""

import asyncio
import logging
import sys
import time

import aioredlock  # type: ignore[import-untyped]
import pottery
import redis
import redis_lock  # type: ignore[import-untyped]
import sherlock  # type: ignore[import-untyped]

LIBRARY, HOST, PORT = sys.argv[1], "127.0.0.1", int(sys.argv[2])
CLIENT = redis.Redis(HOST, PORT)


class RedisPy:
    def lock(self, key: str, seconds: int) -> bool:
        self.held = CLIENT.lock(key, timeout=seconds)
        return bool(self.held.acquire(blocking=False))

    def extend(self, key: str, seconds: int) -> bool:
        return bool(self.held.extend(seconds, replace_ttl=True))

    def unlock(self, key: str, seconds: int) -> None:
        self.held.release()


class PythonRedisLock:
    def lock(self, key: str, seconds: int) -> bool:
        self.held = redis_lock.Lock(CLIENT, key, expire=seconds)
        # The library has no setting for its prefix, and all programs contend for the same keys.
        self.held._name = key
        return bool(self.held.acquire(blocking=False))

    def wait(self, key: str, seconds: int) -> bool:
        self.held = redis_lock.Lock(CLIENT, key.removeprefix("lock:"), expire=seconds)
        return bool(self.held.acquire(timeout=seconds))

    def extend(self, key: str, seconds: int) -> None:
        self.held.extend(seconds)

    def unlock(self, key: str, seconds: int) -> None:
        self.held.release()


class Pottery:
    class Redlock(pottery.Redlock):
        _KEY_PREFIX = "ci"

    def lock(self, key: str, seconds: int) -> bool:
        self.held = self.Redlock(key=key.removeprefix("ci:"), masters={CLIENT}, auto_release_time=seconds)
        return self.held.acquire(blocking=False)

    def extend(self, key: str, seconds: int) -> bool:
        self.held.extend()
        return self.held.locked() > 0

    def unlock(self, key: str, seconds: int) -> None:
        self.held.release()


class Sherlock:
    def lock(self, key: str, seconds: int) -> bool:
        self.held = sherlock.RedisLock(key, client=CLIENT, expire=seconds)
        return bool(self.held.acquire(blocking=False))

    def extend(self, key: str, seconds: int) -> bool:
        return bool(self.held.renew())

    def unlock(self, key: str, seconds: int) -> None:
        self.held.release()


class Aioredlock:
    def __init__(self) -> None:
        self.run, self.locks = asyncio.Runner().run, aioredlock.Aioredlock([(HOST, PORT)], retry_count=1)

    def lock(self, key: str, seconds: int) -> None:
        self.until = time.monotonic() + seconds
        self.held = self.run(self.locks.lock(key, seconds))

    def extend(self, key: str, seconds: int) -> bool:
        # An extension also acquires a free key, which must not hide a loss or an expiry.
        self.run(self.locks.get_lock(key, self.held.id))
        self.run(self.held.extend())
        return time.monotonic() < self.until

    def unlock(self, key: str, seconds: int) -> None:
        self.run(self.held.release())


def main() -> None:
    logging.disable()
    library = {
        "redis-py": RedisPy,
        "python-redis-lock": PythonRedisLock,
        "pottery": Pottery,
        "sherlock": Sherlock,
        "aioredlock": Aioredlock,
    }[LIBRARY]()
    for line in sys.stdin:
        verb, key, millis = line.split()
        try:
            print("no" if getattr(library, verb)(key, int(millis) // 1000) is False else "yes", flush=True)
        except Exception as error:
            print("no", repr(error), flush=True)


if __name__ == "__main__":
    main()
