"""The text of FIGURES.md, and the README's figures."""

import os
import re
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from .bench import Bench
from .loads import EVERYDAY, NODES, SHARDS
from .results import number
from .scenarios import FAULTS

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
    """Replaces the README's list of figures and the paragraph on their origin, which follow that on the objective."""

    def span(name: str, *keys: str) -> str:
        """The range of all rounds, to two significant digits."""
        values = [float(f"{value:.2g}") for key in keys for value in bench.results.values[name][key].values()]
        return " to ".join(map(number, sorted({min(values), max(values)})))

    text = f"""\
- **{span("sustained", "ops/s")} operations/s for minutes, with a p99 of {span("sustained", "write p99")} ms for writes** and {span("sustained", "read p99")} ms for reads, on 100 MB of data.
- **{span("everyday 200", "locks/s")} locks taken and released per second** by 200 clients; etcd {bench.version("etcd")} reaches {span("everyday 200-etcd", "locks/s")}.
- **Failover in {span("faults", "kill median", "kill max")} seconds** (median to longest) when a node is killed, and your locks stay held.

Three nodes and the load generator share {cores()}. The network is loopback, and each write is synced to a disk that
takes {span("disk", "ms")} ms for it. The build is {label}.
"""
    before, heading, rest = readme.partition("## Why Wardlock\n\n")
    objective, _figures, _origin, after = rest.split("\n\n", 3)
    return f"{before}{heading}{objective}\n\n{text}\n{after}"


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

    def sustained(title: str, name: str) -> str:
        cells = [median(name, key) for key in ("ops/s", "locks/s", "refused %")]
        cells += [latency(name, "read"), median(name, "write p50")]
        cells += [spread(name, key) for key in ("write p99", "worst second", "stall")]
        return f"| {title} | {' | '.join(cells)} | {median(name, 'peak MB')} |"

    def idle(name: str) -> str:
        return f"{median(name, 'MB')} MB and {median(name, '% of a core')} % of a core"

    def outage(fault: str) -> str:
        return f"{median('faults', f'{fault} median')} to {median('faults', f'{fault} max')} s"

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

    add(
        "Everyday loads",
        f"""\
![Locks taken and released per second by Wardlock and etcd, as in the table below](everyday.svg)

Each client has its own [socket](../router/SOCKET.md) or connection, and takes and releases one of 100,000 locks in a loop.

| clients | locks/s: Wardlock | etcd | acquire p50 / p99, ms: Wardlock | etcd |
|---|---|---|---|---|
{everyday()}
""",
    )
    add(
        "Sustained load",
        f"""\
10,000 sessions share one Rust client, at a fixed rate, while every shard takes snapshots. The **planned load** lasts 150 s, holds each of
1,000 locks for 20 ms on average, and has 80 % reads and 100 MB of values. **A million locks** acquires for 80 s and releases nothing.

![The p99 of each second under the planned load](p99.svg)

| load | operations/s | locks/s | acquires refused, % | read p50 / p99, ms | write p50, ms | write p99 | worst second's p99 | longest [stall](README.md#read-a-report) | peak MB of a node |
|---|---|---|---|---|---|---|---|---|---|
{sustained("planned", "sustained")}
{sustained("a million locks", "million")}
""",
    )
    add(
        "Beside etcd, ZooKeeper and Redis",
        f"""\
The clients compete for 1,000 locks in a closed loop, with 80 % reads. **A refused acquire counts as an operation**; *locks/s* counts
only locks that were taken and released. Redis is a single server, and the comparison is
[uneven in both directions](benchmarks/README.md#compare-with-etcd-zookeeper-and-redis).

| clients | system | {COLUMNS} |
|---|---|---|---|---|---|---|---|
{rows("1,000, a connection each (HTTP)", "each-1k", "redis", "etcd")}
{rows("1,000 on one shared client (Rust)", "shared", "redis", "etcd", "zookeeper")}
{rows("10,000, a connection each (HTTP)", "each-10k", "redis")}
{rows("10,000 on 100 sockets or connections", "sockets", "redis", "etcd")}
{rows("10,000 on one shared client (Rust)", "shared-10k")}
{rows("10,000, a connection each, at a fixed 10,000/s", "steady", "redis")}
""",
    )
    add(
        "Nodes and shards",
        f"""\
Each node adds one shard and 1,000 clients, on 100,000 locks. Here all nodes share the same cores. The **forecast** is the rate at
which the busiest node would fill one core of its own, without the network and the clients.

{by_nodes("nodes", lambda name: str(NODES[name].nodes))}
|---|{"---|" * len(NODES)}
{by_nodes("CPU of the busiest node, µs per operation of the cluster", lambda name: spread(name, "node µs/op"))}
{by_nodes("measured on shared cores, operations/s", lambda name: median(name, "ops/s"))}
{by_nodes("**forecast**, operations/s", lambda name: median(name, "node forecast"))}

On the same three nodes, more shards split the writes into more log entries. Of the throughput of three shards,
{", ".join(f"{shards} reach {against_three(shards)}" for shards in SHARDS[1:])}.
""",
    )
    add(
        "Other rates and memory",
        f"""\
| with the Rust client | figure |
|---|---|
| acquire or release of a single client, p50 in ms | {spread("single", "write p50")} |
| handoffs of one lock among 50 clients, per second | {spread("handoff", "handoffs/s")} |
| keep-alives of 10,000 sessions, per second | {spread("keepalive", "ops/s")} |
| throughput with access control ÷ without, 101 roles | {spread("access", "on ÷ off")} |

An idle node takes {idle("idle-16")} with 16 shards, and {idle("idle-256")} with 256.
A gateway needs {median("fleet", "idle KiB")} KiB for an idle connection and {median("fleet", "waiting KiB")} KiB for a waiting one. These are single runs.
""",
    )
    add(
        "After a failure",
        f"""\
When the node that leads the most of 16 shards is killed, its shards pause for {outage("kill")} (median to longest). If it is paused, they
do so for {outage("pause")}, and if it is cut off, for {outage("cut")}: one run of `wardlock-loadtest {FAULTS}`.
""",
    )
    for section in done if any(section.missing for section in done) else done[:1]:
        section.text += f"\n{origin(bench, label)}\n"
    return done
