"""The measurements that are more than one load."""

import os
import statistics
import time
from pathlib import Path

from . import clusters, counts
from .bench import Bench
from .loads import BRIEF, Load
from .results import Figures
from .shell import find, output

FLEET = "fleet --clients 10000 --duration 5s"
FAULTS = "faults --kills 4 --pauses 2 --cuts 2 --every 4s --reads 0"
# A single pair of runs can differ by more than access control costs.
ACCESS_PAIRS = 6
# A role for the generator among 100 others, and a rule for its locks among 20 others.
OTHERS = "".join(f"[role.team-{n}]\nmembers = ['team-{n}-*']\nrules = ['write * team-{n}/*']\n" for n in range(100))
RULES = f"""{OTHERS}
[role.load]
members = ["client"]
rules = {["administer cluster", "write lock load/*", *(f"write lock job-{n}/*" for n in range(20))]}
"""


def access(bench: Bench, wardlock: str) -> Figures:
    """Runs a load with access control on and off by turns. The runs are short, because long ones differ more by drift."""
    rules = bench.scratch / "access.toml"
    rules.write_text(RULES)
    ratios = []
    with clusters.dev(wardlock, 3) as dev:
        output(wardlock, "access", "apply", str(rules), "--server", dev.target)
        for pair in range(1 if bench.is_trial else ACCESS_PAIRS):
            rates = {}
            for mode in ("on", "off") if pair % 2 else ("off", "on"):
                output(wardlock, "access", mode, "--server", dev.target)
                rates[mode] = bench.run(dev.target, f"--closed-loop --clients 1000 {BRIEF}")["ops/s"] or 0
            ratios.append(rates["on"] / rates["off"])
    return {"on ÷ off": statistics.median(ratios)}


def idle(bench: Bench, wardlock: str, shards: int) -> Figures:
    def busy_ns(pids: list[int]) -> int:
        tasks = (file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat"))
        return sum(int(file.read_text().split()[0]) for file in tasks)

    # The groups of a new cluster hibernate after this time, and as much time is measured then.
    seconds = 0.3 if bench.is_trial else 3
    with clusters.dev(wardlock, shards) as dev:
        time.sleep(seconds)
        before = busy_ns(dev.pids)
        time.sleep(seconds)
        percent = (busy_ns(dev.pids) - before) / 1e7 / seconds / len(dev.pids)
        return {"% of a core": percent, "MB": dev.memory_mb()}


def redis_front(bench: Bench, wardlock: str) -> Figures:
    """Acquires locks with `SET NX PX` on 50 connections to one gateway. The locks expire after a second."""
    with bench.nodes(wardlock, Load("", protocol="redis")) as cluster:
        host, port = cluster.redis[0].split(":")
        options = f"-h {host} -p {port} -c 50 -n {500 if bench.is_trial else 40_000} -r 100000000 --csv"
        said = output("redis-benchmark", *options.split(), "SET", "load/__rand_int__", "holder", "NX", "PX", "1000")
    return {"ops/s": float(find(r'"SET [^"]*","([\d.]+)"', said))}


def socket_counts(bench: Bench, wardlock: str) -> Figures:
    counted = counts.per_operation(wardlock, bench.loadtest)
    return {"instructions": counted.instructions, "allocated bytes": counted.allocated_bytes}


def fleet(bench: Bench, wardlock: str) -> Figures:
    report = bench.report(FLEET, "--wardlock", wardlock)
    return {"idle KiB": report["kibPerIdleConnection"], "waiting KiB": report["kibPerWait"]}


def faults(bench: Bench, wardlock: str) -> Figures:
    sums = bench.report(FAULTS, "--wardlock", wardlock)["sums"]
    return {f"{one['kind']} {rank}": one["outage_s"][rank] for one in sums for rank in ("median", "max")}


def fsync(bench: Bench) -> Figures:
    seconds = []
    with open(bench.scratch / "fsync", "wb", buffering=0) as file:
        for _ in range(100):
            began = time.monotonic()
            os.pwrite(file.fileno(), bytes(4096), 0)
            os.fdatasync(file.fileno())
            seconds.append(time.monotonic() - began)
    return {"ms": statistics.median(seconds) * 1e3}
