"""The text of FIGURES.md, and the README's figures."""

import os
import re
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from .bench import Bench
from .loads import EVERYDAY, FLEET_RATE, NODES, SHARDS, SUSTAINED
from .results import number
from .scenarios import FAULTS, FLEET

PEERS = {"redis": "Redis", "etcd": "etcd", "zookeeper": "ZooKeeper"}
COLUMNS = (
    "operations/s | locks/s | acquires refused, % | read p50 / p99, ms | write p50 / p99, ms"
    " | CPU of servers / generator, µs per operation"
)
# The page's own text begins at this section.
METHOD = "Machine and method"
# The README names one build and one machine, so its figures change only together.
HEADLINES = {"sustained", "everyday 200", "faults"}


@dataclass
class Section:
    """A section of the page."""

    title: str
    # With the heading.
    text: str
    # The measurements that it shows, with and without figures.
    found: list[str]
    missing: list[str]


def merge(page: str, measured: list[Section]) -> str:
    """Puts the complete sections into the page."""
    start = page.index(f"\n## {METHOD}\n")
    intro, *parts = re.split(r"\n(?=## )", page[:start])
    old = {part.splitlines()[0].removeprefix("## "): part for part in parts}
    texts = (old.get(section.title) if section.missing else section.text for section in measured)
    return "\n".join([intro, *filter(None, texts)]) + page[start:]


def headlines(readme: str, bench: Bench, label: str) -> str:
    """Replaces the README's list of figures, and the paragraph on their origin."""

    def span(name: str, *keys: str) -> str:
        """The range of all rounds, to two significant digits."""
        values = [float(f"{value:.2g}") for key in keys for value in bench.results.values[name][key].values()]
        return " to ".join(map(number, sorted({min(values), max(values)})))

    text = f"""\
- **{span("sustained", "ops/s")} operations/s for minutes, with a p99 of {span("sustained", "write p99")} ms for writes,** on 100 MB of data.
- **{span("everyday 200", "locks/s")} locks taken and released per second** by 200 clients; etcd {bench.version("etcd")} reaches {span("everyday 200-etcd", "locks/s")}.
- **Failover in {span("faults", "kill median", "kill max")} seconds** (median to longest) when a node is killed, and your locks stay held.

Three nodes and the load generator share {cores()}. The network is loopback, and each write is synced to a disk that
takes {span("disk", "ms")} ms for it. The build is {label}.
"""
    before, heading, rest = readme.partition("## Why Wardlock\n\n")
    _figures, _origin, after = rest.split("\n\n", 2)
    return f"{before}{heading}{text}\n{after}"


def cores() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    name = re.sub(r"\((R|TM)\)| Processor", "", model[1]) if model else os.uname().machine
    return f"{len(os.sched_getaffinity(0))} cores of {name}"


def origin(bench: Bench, label: str) -> str:
    """Says which build and machine the measurements are from."""
    results = bench.results
    ran = {peer for peer in PEERS for name in list(results.values) if peer in name and results.rounds(name)}
    peers = [f"{title} {bench.version(peer)}" for peer, title in PEERS.items() if peer in ran]
    steal = [value for figures in results.values.values() for value in figures["steal %"].values()]
    return f"""\
- **Machine:** {cores()}, shared by all servers and the load generator, with {statistics.mean(steal or [0]):.1f} % CPU steal.
- **Disk and network:** {results.median("disk", "ms")} ms to write and sync 4 KiB, and loopback. [Emulated delays](#emulated-delays) show slower ones.
- **Versions:** {"; ".join([label, *peers])}.
- **Figures:** medians of {max((turn for name in list(results.values) for turn in results.rounds(name)), default=0) or 1} [rounds](#machine-and-method), with the range in brackets."""


def sections(bench: Bench, label: str) -> list[Section]:
    """If all sections are complete, the first names the origin of all. Otherwise each names its own."""
    results = bench.results
    done: list[Section] = []
    # The measurements that the text of the next section has read.
    used: set[str] = set()

    def add(title: str, text: str) -> None:
        found = sorted(filter(results.rounds, used))
        if unanswered := results.unanswered(found):
            text += f"\nOperations without a response: {unanswered}.\n"
        done.append(Section(title, f"## {title}\n\n{text}", found, sorted(used.difference(found))))
        used.clear()

    def median(name: str, key: str) -> str:
        used.add(name)
        return results.median(name, key)

    def spread(name: str, key: str) -> str:
        used.add(name)
        return results.spread(name, key)

    def rows(title: str, name: str, *peers: str) -> str:
        """The rows of one load: on Wardlock, then on other systems."""
        lines: list[str] = []
        for system, of in [("**Wardlock**", name), *((PEERS[peer], f"{name}-{peer}") for peer in peers)]:
            cells = [system, spread(of, "ops/s"), median(of, "locks/s"), median(of, "refused %")]
            cells += [latency(of, "read"), latency(of, "write"), pair(of, "µs/op", "generator µs/op")]
            lines.append(f"| {'' if lines else title} | {' | '.join(cells)} |")
        return "\n".join(lines)

    def latency(name: str, kind: str) -> str:
        return pair(name, f"{kind} p50", f"{kind} p99")

    def sustained(title: str, key: str, show: Callable[[str, str], str] = spread) -> str:
        return f"| {title} | {' | '.join(show(name, key) for name in SUSTAINED)} |"

    def everyday() -> str:
        lines = []
        for title in EVERYDAY:
            both = (f"everyday {title}", f"everyday {title}-etcd")
            cells = [*(spread(name, "locks/s") for name in both), *(latency(name, "acquire") for name in both)]
            lines.append(f"| {title} | {' | '.join(cells)} |")
        return "\n".join(lines)

    def by_nodes(title: str, cell: Callable[[str], str]) -> str:
        return f"| {title} | {' | '.join(map(cell, NODES))} |"

    def pair(name: str, first: str, second: str) -> str:
        return f"{median(name, first)} / {median(name, second)}"

    def against_three(shards: int) -> str:
        used.update([f"shards-{shards}", "shards-3"])
        return results.ratio(f"shards-{shards}", "shards-3", "ops/s")

    other_rate = "" if bench.rate == FLEET_RATE else f"\n  The full planned rate is {FLEET_RATE:,} operations/s."
    add(
        "Everyday loads",
        f"""\
![Locks taken and released per second by Wardlock and etcd, as in the table below](everyday.svg)

| clients | locks taken and released per second: Wardlock | etcd | time to acquire, p50 / p99 in ms: Wardlock | etcd |
|---|---|---|---|---|
{everyday()}

Both systems run three nodes that sync each write. Each client has its own [socket](../router/SOCKET.md) or connection, and takes
and releases one of 100,000 locks as fast as it can, except in the last row.
""",
    )
    add(
        "Sustained load",
        f"""\
These runs last long enough for every shard to take snapshots. They use one shared Rust client at a fixed rate, so latency counts
from the moment at which an operation was due.

- **Planned load:** 10,000 sessions send {bench.rate:,} operations/s to 1,000 locks for 150 s, 80 % of them reads, and hold a lock for 20 ms
  on average. The cluster also stores 10,000 values of 10 KB. The nodes run under `nice`, so that the generator sends on time.{other_rate}
- **A million locks:** 10,000 sessions send 15,000 acquires a second for 80 s and release nothing, so the run ends with a million held locks.

![The p99 of each second under the planned load](p99.svg)

| | planned load | a million locks |
|---|---|---|
{sustained("operations/s", "ops/s", median)}
{sustained("locks taken and released per second", "locks/s", median)}
{sustained("acquires refused, %", "refused %", median)}
{sustained("read p50 / p99, ms", "read", latency)}
{sustained("write p50, ms", "write p50")}
{sustained("write p99, ms", "write p99")}
{sustained("p99 of the worst second, ms", "worst second")}
{sustained("longest [stall](README.md#read-a-report) of a shard, ms", "stall")}
{sustained("peak memory of a node, MB", "peak MB")}
""",
    )
    add(
        "Beside etcd, ZooKeeper and Redis",
        f"""\
Throughput depends most on how the clients connect, because calls that share a connection also share its system calls. Except at
the fixed rate, each client sends its next operation when the last one is answered: 80 % read a lock's holder, and 20 % try to acquire
a lock or release it. Redis is a single server, and the others have three replicas. The Rust client runs
[on the generator's runtime](../router/clients/rust/README.md#the-runtime).

All clients compete for 1,000 locks, and **a refused acquire counts as an operation**. The column *locks/s* counts only the locks
that were taken and released. Rows with the same number of clients do the same work.

| clients | system | {COLUMNS} |
|---|---|---|---|---|---|---|---|
{rows("1,000, a connection each (HTTP)", "each-1k", "redis", "etcd")}
{rows("1,000 on 100 [sockets](../router/SOCKET.md) or connections", "sockets-1k", "redis")}
{rows("1,000 on one shared client (Rust)", "shared", "redis", "etcd", "zookeeper")}
{rows("10,000, a connection each (HTTP)", "each-10k", "redis")}
{rows("10,000 on 100 sockets or connections", "sockets", "redis", "etcd")}
{rows("10,000 on one shared client (Rust)", "shared-10k")}
{rows("10,000, a connection each, at a fixed 10,000/s", "steady", "redis")}

| the comparison favours the others | it disadvantages them |
|---|---|
| They use no TLS. Wardlock uses it between the nodes and for the Rust client, but not for HTTP and sockets on loopback | Their clients do not look for the leader, and take CPU time from the same cores: see the last column |
| Redis replicates nothing and saves no snapshots (`appendfsync always`) | They are the installed versions, without tuning |
| Many sessions share one ZooKeeper session, though it sends `sync` before each read | ZooKeeper gets 30 seconds of load to warm up, and can need a minute |
""",
    )
    add(
        "More nodes",
        f"""\
A shard has three replicas in a cluster of any size, so more nodes each do a smaller part of the work. Here they all share the
same cores, which keeps the measured rate from rising. The **forecast** is the rate at which the busiest node would fill one core
of its own; it leaves out the network and the clients. Each node adds one shard and 1,000 clients. These share one Rust
client, and send 80 % reads to 100,000 locks.

{by_nodes("nodes", lambda name: str(NODES[name].nodes))}
|---|{"---|" * len(NODES)}
{by_nodes("CPU of the busiest node, µs per operation of the cluster", lambda name: spread(name, "node µs/op"))}
{by_nodes("CPU of all nodes, µs per operation", lambda name: median(name, "µs/op"))}
{by_nodes("acquires refused, %", lambda name: median(name, "refused %"))}
{by_nodes("measured on shared cores, operations/s", lambda name: median(name, "ops/s"))}
{by_nodes("**forecast**, operations/s", lambda name: median(name, "node forecast"))}
""",
    )
    add(
        "Shards",
        f"""\
More shards split the same writes into more log entries. They help when there are more nodes or cores to lead them. With 1,000
clients on one shared Rust client:

| shards | {" | ".join(map(str, SHARDS))} |
|---|{"---|" * len(SHARDS)}
| throughput ÷ that of three shards in the same round | 1 | {" | ".join(map(against_three, SHARDS[1:]))} |
""",
    )
    add(
        "Other rates",
        f"""\
| with the Rust client | figure | options of `wardlock-loadtest run` |
|---|---|---|
| acquire or release of a single client, p50 in ms | {spread("single", "write p50")} | `--workload locks --closed-loop --clients 1` |
| handoffs of one lock among 50 clients, per second | {spread("handoff", "handoffs/s")} | `--workload handoff --clients 50` |
| keep-alives of 10,000 sessions, per second | {spread("keepalive", "ops/s")} | `--workload keepalive --closed-loop --sessions 10000` |
| cores of all nodes at 10,000 operations/s, 16 shards | {spread("light", "cores")} | `--rate 10000` |
| throughput with access control ÷ without, 101 roles | {spread("access", "on ÷ off")} | `--closed-loop --clients 1000` |
""",
    )
    add(
        "Memory and idle CPU",
        f"""\
One run each: the memory of the largest node, and the mean CPU time. [README.md](README.md#memory) says what the memory grows with.

| node | resident memory, MB | CPU, % of a core |
|---|---|---|
| idle, 16 shards | {median("idle-16", "MB")} | {median("idle-16", "% of a core")} |
| idle, 256 shards | {median("idle-256", "MB")} | {median("idle-256", "% of a core")} |
| 16 shards, 10,000 sessions in all of them, up to 100,000 held locks | {median("memory", "MB")} | |

A gateway needs {median("fleet", "idle KiB")} KiB for an idle connection and {median("fleet", "waiting KiB")} KiB for a waiting one: `wardlock-loadtest {FLEET}`.
""",
    )
    add(
        "After a failure",
        f"""\
The node that leads the most of 16 shards fails. The table shows how long its shards do not respond, while clients retry by
themselves. One run of `wardlock-loadtest {FAULTS}`.

| the node is | median, s | longest, s |
|---|---|---|
| killed | {median("faults", "kill median")} | {median("faults", "kill max")} |
| paused | {median("faults", "pause median")} | {median("faults", "pause max")} |
| cut off: the other nodes do not hear it | {median("faults", "cut median")} | {median("faults", "cut max")} |
""",
    )
    for section in done if any(section.missing for section in done) else done[:1]:
        section.text += f"\n{origin(bench, label)}\n"
    return done
