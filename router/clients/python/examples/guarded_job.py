"""Runs a job under a lock, and stops it if the lock is lost.

Start `wardlock dev`, then run `python guarded_job.py` in two terminals: the second job waits for the first.
`WARDLOCK_SERVER` names another cluster.
"""

import sys
import time

import wardlock


def write_page(page: int, token: int) -> None:
    """Stand in for real work. Send the fencing token with every write, so the storage can refuse a former holder."""
    print(f"writing page {page} with fencing token {token}", flush=True)
    time.sleep(0.3)


try:
    with wardlock.Client() as client, client.lock("reports/daily", wait=60) as lock:
        for page in range(1, 4):
            lock.check()
            write_page(page, lock.token)
except wardlock.Error as error:
    sys.exit(f"the job has not finished: {error}")
