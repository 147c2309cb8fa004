"""The text of FIGURES.md."""

import os
import re
from pathlib import Path

from .bench import BUILD, Bench
from .loads import SHARDS
from .scenarios import FAULTS, FLEET, PLAN, SWEEP
from .shell import output

PEERS = {"redis": "Redis", "etcd": "etcd", "zookeeper": "ZooKeeper"}
COLUMNS = (
    "operations/s | read p50 / p99, ms | write p50, ms | write p99, ms | CPU of servers / generator, µs per operation"
)


def cpu_ticks() -> list[int]:
    """The machine's CPU time by state. The last state is steal."""
    return [int(ticks) for ticks in Path("/proc/stat").read_text().split()[1:9]]


def page(bench: Bench, wardlock: str, ticks_before: list[int]) -> str:
    results = bench.results
    median, spread = results.median, results.spread

    def rows(title: str, name: str, *peers: str) -> str:
        """The rows of one load: on Wardlock, then on other systems."""
        lines: list[str] = []
        for system, of in [("**Wardlock**", name), *((PEERS[peer], f"{name}-{peer}") for peer in peers)]:
            read, cpu = (pair(of, "read p50", "read p99"), pair(of, "µs/op", "generator µs/op"))
            cells = (system, spread(of, "ops/s"), read, median(of, "write p50"), spread(of, "write p99"), cpu)
            lines.append(f"| {'' if lines else title} | {' | '.join(cells)} |")
        return "\n".join(lines)

    def pair(name: str, first: str, second: str) -> str:
        return f"{median(name, first)} / {median(name, second)}"

    def forecast(title: str, name: str) -> str:
        return f"| {title} | {median(name, 'busiest µs/op')} | {median(name, 'forecast')} |"

    def by_shards(title: str, key: str) -> str:
        return f"| {title} | {' | '.join(median(f'shards-{shards}', key) for shards in SHARDS)} |"

    against_three = (results.ratio(f"shards-{shards}", "shards-3", "ops/s") for shards in SHARDS[1:])
    versions = ", ".join(f"{PEERS[system]} {version}" for system, version in bench.versions.items())
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    ticks = [now - before for now, before in zip(cpu_ticks(), ticks_before, strict=True)]
    builds = {"release": "`cargo build --release`", "dist": "the profile `dist`"}
    build = builds.get(Path(wardlock).parent.name, "a custom build")
    return f"""\
# Figures

One build of Wardlock on [one machine](#machine-and-method), whose {len(os.sched_getaffinity(0))} cores the servers share with the load generator.
[README.md](README.md) explains how to measure and size your own cluster.

## Beside etcd, ZooKeeper and Redis

Throughput depends most on how the clients connect, because calls that share a connection also share its system calls. Each
client sends its next operation when the last one is answered: 80 % reads, 20 % acquires and releases. Wardlock, etcd and
ZooKeeper have three replicas, and Redis has one.

| clients | system | {COLUMNS} |
|---|---|---|---|---|---|---|
{rows("1,000, a connection each (HTTP)", "each-1k", "redis", "etcd")}
{rows("10,000, a connection each (HTTP)", "each-10k", "redis", "etcd")}
{rows("10,000 on 100 [sockets](../router/SOCKET.md) or connections", "sockets", "redis", "etcd")}
{rows("1,000 on one shared client (Rust)", "shared", "redis", "etcd", "zookeeper")}

At a fixed rate, where latency counts from the moment at which an operation was due:

| clients | system | {COLUMNS} |
|---|---|---|---|---|---|---|
{rows("10,000, a connection each, send 10,000/s", "steady", "redis", "etcd")}
{rows("10,000 on one shared client send 100,000/s", "planned", "redis")}

| the comparison favours the others | it disadvantages them |
|---|---|
| They use no TLS. Wardlock uses it between the nodes and for the Rust client, but not for HTTP and sockets on loopback | Their clients do not look for the leader, and take CPU time from the same cores: see the last column |
| Redis replicates nothing and saves no snapshots (`appendfsync always`) | They are the installed versions, without tuning |
| Many sessions share one ZooKeeper session, though it sends `sync` before each read | ZooKeeper gets 30 seconds of load to warm up, and can need a minute |

## Forecast for more cores

With a core for each thread, the busiest thread would limit the cluster. These rates are **forecasts, not measurements**.

| clients | CPU of the busiest thread, µs per operation of the cluster | forecast, operations/s |
|---|---|---|
{forecast("1,000, a connection each", "each-1k")}
{forecast("10,000 on 100 sockets", "sockets")}
{forecast("1,000 on one shared Rust client", "shared")}

## Shards

More shards split the same writes into more log entries. They help when there are more nodes or cores to lead them. With 1,000
clients on one shared Rust client:

| shards | {" | ".join(map(str, SHARDS))} |
|---|{"---|" * len(SHARDS)}
{by_shards("operations/s", "ops/s")}
| ÷ that of three shards in the same round | 1 | {" | ".join(against_three)} |
{by_shards("CPU of servers, µs per operation", "µs/op")}
{by_shards("write p99, ms", "write p99")}

## Latency and rates

| with the Rust client | figure | options of `wardlock-loadtest run` |
|---|---|---|
| acquire or release of a single client, p50 in ms | {spread("single", "write p50")} | `--workload locks --closed-loop --clients 1` |
| handoffs of one lock among 50 clients, per second | {spread("handoff", "handoffs/s")} | `--workload handoff --clients 50` |
| keep-alives of 10,000 sessions, per second | {spread("keepalive", "ops/s")} | `--workload keepalive --closed-loop --sessions 10000` |
| only reads, per second | {median("plan", "ops/s at 100 % reads")} | `--closed-loop --reads 100`, in the sweep below |
| only acquires and releases, per second | {median("plan", "ops/s at 0 % reads")} | `--closed-loop --reads 0`, in the sweep below |
| cores of all nodes at 10,000 operations/s, 16 shards | {spread("light", "cores")} | `--rate 10000` |
| throughput with access control ÷ without, 101 roles | {spread("access", "on ÷ off")} | `--closed-loop --clients 1000` |

## Memory and idle CPU

One run each: the memory of the largest node, and the mean CPU time. [README.md](README.md#memory) says what the memory grows with.

| node | resident memory, MB | CPU, % of a core |
|---|---|---|
| idle, 16 shards | {median("idle-16", "MB")} | {median("idle-16", "% of a core")} |
| idle, 256 shards | {median("idle-256", "MB")} | {median("idle-256", "% of a core")} |
| 16 shards, 10,000 sessions in all of them, up to 100,000 held locks | {median("memory", "MB")} | |

A gateway needs {median("fleet", "idle KiB")} KiB for an idle connection and {median("fleet", "waiting KiB")} KiB for a waiting one: `wardlock-loadtest {FLEET}`.

## Costs and the error of `plan`

```sh server
wardlock-loadtest {SWEEP}
wardlock-loadtest plan --sweep sweep.json {PLAN}
```

| work | CPU time, µs |
|---|---|
| a log entry, whatever it contains, on each replica | {median("plan", "entry")} |
| a write in an entry, on each replica | {median("plan", "write")} |
| a request, on the leader | {median("plan", "request")} |
| a round that confirms all waiting reads of a node | {median("plan", "round")} |
| an operation over HTTP with a connection each, at 80 % reads: on the gateway / on all nodes | {pair("plan", "http gateway", "http nodes")} |
| the same over sockets | {pair("plan", "socket gateway", "socket nodes")} |

When [`plan`](README.md#size-a-cluster) predicts each measurement of the nodes from all the others, its median / worst error is
{pair("plan", "throughput median", "throughput worst")} % for the throughput, and {pair("plan", "p99 median", "p99 worst")} % for the p99.

## After a failure

The node that leads the most of 16 shards fails. The table shows how long its shards do not respond, while clients retry by
themselves. One run of `wardlock-loadtest {FAULTS}`.

| the node is | median, s | longest, s |
|---|---|---|
| killed | {median("faults", "kill median")} | {median("faults", "kill max")} |
| paused | {median("faults", "pause median")} | {median("faults", "pause max")} |
| cut off: the other nodes do not hear it | {median("faults", "cut median")} | {median("faults", "cut max")} |

## Machine and method

| | |
|---|---|
| machine | {model[1] if model else os.uname().machine}, {memory:.0f} GiB, Linux {os.uname().release}; writing and syncing 4 KiB takes {median("disk", "ms")} ms |
| noise | a hypervisor took {100 * ticks[7] / max(sum(ticks), 1):.1f} % of the CPU time; the cost of a fixed load varied by a factor of {median("plan", "drift")} during the sweep |
| versions | {output(wardlock, "--version").strip()}, {build} ([the kind of build](README.md#builds) matters, and `--release` is the slowest); {versions or "no other system"} |
| cluster | three nodes with a gateway each, three shards unless stated otherwise, fsync before each acknowledgement |
| load | 1,000 lock names, linearizable reads; [`loads.py`](measuring/loads.py) has the options of `wardlock-loadtest run` |
| rounds | {results.round}, each with all loads in turn and a new Wardlock cluster for each load |

A figure is the median of the rounds, with the lowest and the highest in brackets. The runs last seconds, so they do not show
rare stalls. {bench.notes()} This took {results.seconds() / 60:.0f} minutes:

```sh server
apt-get install --no-install-recommends etcd-server zookeeper redis-server default-jre-headless
{BUILD}
loadtest/figures --write
```
"""
