"""Runs an operation in a thread for each caller, because etcd's usual client has only blocking calls."""

import time
from concurrent.futures import ThreadPoolExecutor

from .workload import Operation

WARM_UP = 0.2


def measure(operation: Operation, callers: int, seconds: float) -> dict[str, float]:
    with ThreadPoolExecutor(callers) as pool:

        def run(duration: float) -> int:
            end = time.monotonic() + duration
            return sum(pool.map(lambda caller: _repeat(operation, caller, end), range(callers)))

        run(WARM_UP)
        start, cpu_start = time.monotonic(), time.process_time()
        operations = run(seconds)
        return {
            "operations": operations,
            "seconds": round(time.monotonic() - start, 4),
            "cpuSeconds": round(time.process_time() - cpu_start, 4),
        }


def _repeat(operation: Operation, caller: int, end: float) -> int:
    count = 0
    while count == 0 or time.monotonic() < end:
        operation(caller)
        count += 1
    return count
