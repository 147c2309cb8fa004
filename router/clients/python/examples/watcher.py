"""Follows a configuration value: prints it now, and again after each change.

Start `wardlock dev`, run `python watcher.py`, and in another terminal `wardlock config set payments/limit 200`.
`WARDLOCK_SERVER` names another cluster.
"""

import contextlib

import wardlock

PATH = "payments/limit"

# The watch opens before the first read, so no change can fall between them.
with contextlib.suppress(KeyboardInterrupt), wardlock.Client() as client, client.watch(config=PATH) as events:
    while True:
        entry = client.get(PATH)
        print(f"{PATH} is {entry.value if entry else 'not set'}", flush=True)
        # A gap means that events were missed. The watch continues, and the next read catches up.
        with contextlib.suppress(wardlock.Gap):
            next(events)
