"""Celery tasks that never overlap, in any pool and on any number of workers.

Start `wardlock dev`, then run `celery --app celery_tasks --broker URL worker` in this directory.
"""

from datetime import timedelta

from celery import Celery

import wardlock

app = Celery("celery_tasks")
client = wardlock.Client()  # Each process of the pool gets its own connection.


@app.task(autoretry_for=(wardlock.NotAcquired, wardlock.Unavailable), retry_backoff=True)  # type: ignore[untyped-decorator]
@client.lock("search/index", wait=timedelta(seconds=30))
def rebuild_index() -> str:
    return "rebuilt"


@app.task  # type: ignore[untyped-decorator]
def import_feed(feed: int) -> str:
    """Skip the feed if another worker is importing it."""
    try:
        with client.lock(f"feeds/{feed}", wait=0) as lock:
            return f"imported with fencing token {lock.token}"
    except wardlock.NotAcquired:
        return "skipped"
