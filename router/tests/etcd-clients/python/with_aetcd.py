"""Uses the lock of aetcd. The protocol is described in ../lockers.py."""

import asyncio
import os
import sys

import aetcd  # type: ignore[import-not-found]
import grpc  # type: ignore[import-untyped]

WAITS = {"lock": 0.5, "wait": 90}


async def main() -> None:
    token = os.environ.get("LOCKER_TOKEN")
    client = aetcd.Client("127.0.0.1", int(sys.argv[1]), username=token and "ci", password=token, timeout=30)
    held = {}
    while line := await asyncio.to_thread(sys.stdin.readline):
        verb, key, millis = line.split()
        fences = ""
        try:
            if verb in WAITS:
                held[key] = client.lock(key.encode(), int(millis) // 1000)
                done = await held[key].acquire(WAITS[verb])
                fences = f"token={held[key].revision}"
            elif verb == "extend":
                done = (await held[key].refresh()).TTL > 0 and await held[key].is_acquired()
            elif verb == "unlock":
                done = await held.pop(key).release()
            else:
                done = await client.put(key.encode(), b"value")
            print(f"yes {fences}" if done else "no", flush=True)
        except (aetcd.ClientError, grpc.RpcError) as error:
            print("no", repr(str(error)), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
