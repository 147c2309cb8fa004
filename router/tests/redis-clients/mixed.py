"""Gateways of two releases behind one address: a client gives up on its acquire at one, and finds it at the other."""

import itertools
import signal
import socket
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from fronts.cluster import Wardlock
from fronts.processes import HOST, Process, wait_until

from servers import connect

# The script is Spring's, which renews the key if it has the value.
RETRIES = ["GET k", "WARDLOCK.TOKEN k v", "EVALSHA 175897a4e379e99e79a54937be09226f76cdcfe5 1 k v 600000"]


@contextmanager
def paused(processes: Iterable[Process]) -> Iterator[None]:
    with ExitStack() as stack:
        for process in processes:
            process.child.send_signal(signal.SIGSTOP)
            stack.callback(process.child.send_signal, signal.SIGCONT)
        yield


def abandon_and_find(cluster: Wardlock, first: int, retry: str) -> bool:
    """Returns whether the acquire was granted while its gateway was paused, and the retry has found it."""
    own, other = connect(cluster.ports[first]), connect(cluster.ports[1 - first])
    # The gateway's session becomes known to the key's shard.
    own.set("k", "before", nx=True)
    own.delete("k")
    with ExitStack() as gateway, socket.create_connection((HOST, cluster.ports[first])) as abandoned:
        with paused(cluster.nodes.values()):
            abandoned.sendall(b"SET k v NX EX 600\r\n")
            time.sleep(0.2)
            gateway.enter_context(paused([cluster.routers[first]]))
        abandoned.close()
        time.sleep(0.3)
        return bool(other.exists("k") and other.execute_command(*retry.split()))  # type: ignore[no-untyped-call]


def check(cluster: Wardlock, other_binary: str) -> None:
    router = cluster.routers[1]
    router.kill()
    router.command[0] = other_binary
    router.start()
    cluster.wait_for_router(1)
    for first, retry in itertools.product((0, 1), RETRIES):
        wait_until("a retry finds the lock", partial(abandon_and_find, cluster, first, retry))
        time.sleep(1)
        gateway = connect(cluster.ports[first])
        assert not gateway.set("k", "rival", nx=True), f"two holders after {retry} at the other gateway"
        assert gateway.get("k") == "v"
    print(f"Nodes of {cluster.binary}, routers of both releases: {2 * len(RETRIES)} retries keep their lock")
