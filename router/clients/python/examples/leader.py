"""Campaigns in an election with asyncio, and leads until Ctrl-C is pressed.

Start `wardlock dev`, then run `python leader.py alice`, and in another terminal `python leader.py bob`. Bob takes over
when you stop Alice. `WARDLOCK_SERVER` names another cluster.
"""

import asyncio
import contextlib
import sys

import wardlock


async def lead(name: str, token: int) -> None:
    """Stand in for the leader's work, which is cancelled if the leadership is lost."""
    while True:
        print(f"{name} leads with fencing token {token}", flush=True)
        await asyncio.sleep(5)


async def main(name: str) -> None:
    async with wardlock.Client() as client:
        while True:
            try:
                async with client.campaign("scheduler", name) as leadership:
                    await lead(name, leadership.token)
            except (wardlock.LockLost, wardlock.Unavailable) as error:
                print(f"campaigning again: {error}", flush=True)


if len(sys.argv) != 2:
    sys.exit("usage: leader.py NAME")
with contextlib.suppress(KeyboardInterrupt):
    asyncio.run(main(sys.argv[1]))
