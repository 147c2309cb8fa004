"""Campaigns in an election with asyncio, and leads until Ctrl-C is pressed.

Start `wardlock dev`, then run `python leader.py alice`, and in another terminal `python leader.py bob`. Bob takes over
when you stop Alice. `WARDLOCK_SERVER` names another cluster.
"""

import asyncio
import contextlib
import sys

import wardlock


async def lead(name: str, token: int) -> None:
    """Stand in for the leader's work, which is cancelled if the leadership is lost, and called again later."""
    while True:
        print(f"{name} leads with fencing token {token}", flush=True)
        await asyncio.sleep(5)


async def main(name: str) -> None:
    async with wardlock.Client() as client:
        await client.lead.aio("scheduler", lambda leadership: lead(name, leadership.token), candidate=name)


if len(sys.argv) != 2:
    sys.exit("usage: leader.py NAME")
with contextlib.suppress(KeyboardInterrupt):
    asyncio.run(main(sys.argv[1]))
