"""The text of FIGURES.md, and the README's figures."""

import os
import re
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from .bench import Bench
from .loads import EVERYDAY, NODES, PACED, SHARDS
from .results import Results, number, spread, table
from .scenarios import FAULTS

PEERS = {"redis": "Redis", "etcd": "etcd", "zookeeper": "ZooKeeper"}
# The loads of the comparison, each with its title and the other systems that get it.
COMPARED = {
    "each-1k": ("1,000 clients with a connection each (HTTP)", ["redis", "etcd"]),
    "shared": ("1,000 clients that share one client object (Rust)", ["redis", "etcd", "zookeeper"]),
    "each-10k": ("10,000 clients with a connection each (HTTP)", ["redis"]),
    "sockets": ("10,000 clients on 100 connections (WebSocket)", ["redis", "etcd"]),
    "shared-10k": ("10,000 clients that share one client object (Rust)", []),
}
STEADY = {"steady": ("10,000 clients with a connection each (HTTP), at a fixed 10,000 operations/s", ["redis"])}
MACHINE = "Machine and versions"
# The README names one build and one machine, so its figures change only together.
HEADLINES = {"sustained", "everyday 200", "faults"}


@dataclass
class Labels:
    """How the page names the build and the machine."""

    build: str
    machine: str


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
    """Puts the complete sections into the page, each in place of the one with its title, or else at the end."""
    complete = {section.title: section.text for section in measured if not section.missing}
    parts = [complete.pop(part.splitlines()[0].removeprefix("## "), part) for part in re.split(r"\n(?=## )", page)]
    return "\n".join([*parts, *complete.values()])


def headlines(page: str, heading: str, bench: Bench, labels: Labels) -> str:
    """Replaces the first list below a heading with the main figures, and the paragraph after it with their origin."""

    def span(name: str, *keys: str) -> str:
        """The range of all rounds, to two significant digits."""
        values = [float(f"{value:.2g}") for key in keys for value in bench.results.values[name][key].values()]
        return " to ".join(map(number, sorted({min(values), max(values)})))

    text = f"""\
- **{span("everyday 200", "locks/s")} locks per second** are taken and released by 200 clients. etcd {bench.version("etcd")} reaches {span("everyday 200-etcd", "locks/s")}.
- **{span("sustained", "ops/s")} operations/s** are sustained for minutes, 80 % of them reads, with a p99 of {span("sustained", "write p99")} ms for writes and {span("sustained", "read p99")} ms for reads.
- **A failover takes {span("faults", "kill median", "kill max")} seconds** (median to longest) when a node is killed, and your locks stay held.

Three nodes and the load generator share {labels.machine}. The network is loopback, and each write is synced to a disk that
takes {span("disk", "ms")} ms for it. The build is {labels.build}.
"""
    start = page.index("\n- ", page.index(f"{heading}\n")) + 1
    _figures, _origin, after = page[start:].split("\n\n", 2)
    return f"{page[:start]}{text}\n{after}"


def cpu_model() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return re.sub(r"\((R|TM)\)| Processor", "", model[1]) if model else os.uname().machine


def origin(bench: Bench, labels: Labels) -> str:
    """Says which build and machine the measurements are from."""
    results = bench.results
    ran = {peer for peer in PEERS for name in list(results.values) if peer in name and results.rounds(name)}
    peers = [f"{title} {bench.version(peer)}" for peer, title in PEERS.items() if peer in ran]
    steal = [value for figures in results.values.values() for value in figures["steal %"].values()]
    return f"""\
- **Machine:** {labels.machine}, shared by all servers and the load generator, with {statistics.mean(steal or [0]):.1f} % CPU steal.
- **Disk and network:** {results.median("disk", "ms")} ms to write and sync 4 KiB, and loopback. [Emulated delays](#emulated-delays) show slower ones.
- **Versions:** {"; ".join([labels.build, *peers])}.
- **Figures:** medians of {max((turn for name in list(results.values) for turn in results.rounds(name)), default=0) or 1} [rounds](#method). Brackets give the lowest and the highest round."""


class Writer:
    """Formats figures, and remembers which measurements each section has read."""

    def __init__(self, results: Results, machine: str) -> None:
        self.results, self.machine = results, machine
        self.used: set[str] = set()

    def median(self, name: str, key: str) -> str:
        self.used.add(name)
        return self.results.median(name, key)

    def spread(self, name: str, key: str) -> str:
        self.used.add(name)
        return self.results.spread(name, key)

    def percent(self, name: str, base: str, key: str) -> str:
        self.used.update([name, base])
        return spread(100 * ratio for ratio in self.results.ratios(name, base, key).values())

    def section(self, title: str, groups: str, write: Callable[[Writer], str]) -> Section:
        """Writes a section, whose measurements `figures --only` calls `groups`."""
        self.used.clear()
        text = write(self)
        found = sorted(filter(self.results.rounds, self.used))
        if unanswered := self.results.unanswered(found):
            text += f"\nOperations without a response: {unanswered}.\n"
        text += f"\nMeasured with `figures --only {groups}` on [{self.machine}](#machine-and-versions).\n"
        return Section(title, f"## {title}\n\n{text}", found, sorted(self.used.difference(found)))


def everyday(writer: Writer) -> str:
    def both(load: str) -> tuple[str, str]:
        return f"everyday {load}", f"everyday {load}-etcd"

    def latencies(load: str) -> list[str]:
        return [writer.median(name, f"acquire {percentile}") for name in both(load) for percentile in ("p50", "p99")]

    clients = [load for load in EVERYDAY if load != PACED]
    rates = [[load, *(writer.spread(name, "locks/s") for name in both(load))] for load in clients]
    waits = [[load, *latencies(load)] for load in clients]
    waits.append([f"100, paced to {writer.median(both(PACED)[0], 'locks/s')} locks/s in total", *latencies(PACED)])
    return f"""\
**How many locks a second can ordinary clients take and release?** Each client has its own WebSocket or connection. In a loop, it takes
one of 100,000 locks and releases it at once.

![Locks taken and released per second by Wardlock and etcd, as in the table below](everyday.svg)

{table(["Clients", "Wardlock, locks/s", "etcd, locks/s"], rates)}
**How long does an acquire take?** The times are in milliseconds.

{table(["Clients", "Wardlock, p50", "Wardlock, p99", "etcd, p50", "etcd, p99"], waits)}"""


def failover(writer: Writer) -> str:
    faults = {"kill": "is killed", "pause": "is paused", "cut": "is cut off from the network"}
    rows = [[what, *(f"{writer.median('faults', f'{fault} {key}')} s" for key in ("median", "max"))] for fault, what in faults.items()]
    return f"""\
**How long do shards pause when their leader fails?** Each fault hits the node that leads the most of 16 shards. The figures are from one
run of `wardlock-loadtest {FAULTS}`.

{table(["The node", "Median pause", "Longest pause"], rows)}"""


def sustained(writer: Writer) -> str:
    def row(title: str, key: str, cell: Callable[[str, str], str] = writer.median) -> list[str]:
        return [title, cell("sustained", key), cell("million", key)]

    rows = [
        row("Operations/s", "ops/s"),
        row("Locks taken and released per second", "locks/s"),
        row("Acquires that found the lock held, %", "refused %"),
        row("Read p50, ms", "read p50"),
        row("Read p99, ms", "read p99"),
        row("Write p50, ms", "write p50"),
        row("Write p99, ms", "write p99", writer.spread),
        row("p99 of the worst second, ms", "worst second", writer.spread),
        row("Longest time without an answer from a shard, ms", "stall", writer.spread),
        row("Peak memory of a node, MB", "peak MB"),
    ]
    return f"""\
**Does the cluster keep up for minutes, while every shard takes snapshots?** In both loads, 10,000 sessions share one Rust client and send
at a fixed rate.

- The **fleet load** (`--profile fleet`) is the one that Wardlock is designed for. It runs for 150 s on 100 MB of values, and 80 % of its
  operations are reads. The sessions compete for 1,000 locks, and hold each for 20 ms on average.
- **A million locks** acquires for 80 s, and releases nothing.

{table(["", "Fleet load", "A million locks"], rows)}
![The p99 of each second under the fleet load](p99.svg)
"""


def systems(load: str, peers: list[str]) -> dict[str, str]:
    """The measurement of a load on each system, by the system's title."""
    return {"Wardlock": load, **{PEERS[peer]: f"{load}-{peer}" for peer in peers}}


def comparison(writer: Writer) -> str:
    titles = ["Wardlock", *PEERS.values()]
    rows = []
    for load, (title, peers) in COMPARED.items():
        names = systems(load, peers)
        rows.append([title, *(writer.median(names[system], "ops/s") if system in names else "" for system in titles)])
    return f"""\
**How many operations a second does each system answer?** The clients compete for 1,000 locks, and each sends its next operation as soon as
it has the last answer. 80 % of the operations are reads, and **an acquire that finds the lock held counts as an operation.**

{table(["Load", *titles], rows)}
An empty cell was not measured. Redis is a single server that replicates nothing, and the comparison is
[uneven in other ways, too](benchmarks/README.md#compare-with-etcd-zookeeper-and-redis). The [details](#details-of-the-comparison) have the
latencies, the ranges and the CPU time.
"""


def comparison_details(writer: Writer) -> str:
    columns = {
        "Locks/s": "locks/s",
        "Acquires refused, %": "refused %",
        **{f"{key.capitalize()}, ms": key for key in ("read p50", "read p99", "write p50", "write p99")},
        "Servers' CPU, µs": "µs/op",
        "Generator's CPU, µs": "generator µs/op",
    }
    text = """\
These are all figures of [the comparison above](#beside-etcd-zookeeper-and-redis), and of one more load at a fixed rate. *Locks/s* counts only
locks that were taken and released. The CPU time is that of one operation.
"""
    for load, (title, peers) in (COMPARED | STEADY).items():
        rows = [
            [system, writer.spread(name, "ops/s"), *(writer.median(name, key) for key in columns.values())]
            for system, name in systems(load, peers).items()
        ]
        text += f"\n**{title}**\n\n{table(['System', 'Operations/s', *columns], rows)}"
    return text


def scaling(writer: Writer) -> str:
    head = ["Nodes", "Measured, operations/s", "CPU of the busiest node, µs per operation", "Forecast, operations/s"]
    nodes = [
        [str(load.nodes), writer.median(name, "ops/s"), writer.spread(name, "node µs/op"), writer.median(name, "node forecast")]
        for name, load in NODES.items()
    ]
    shards = [[str(count), writer.percent(f"shards-{count}", "shards-3", "ops/s")] for count in SHARDS[1:]]
    return f"""\
**Do more nodes carry more load?** Each node adds one shard and 1,000 clients, on 100,000 locks. All nodes share the same cores here, so the
measured rate cannot rise. What does show is how much of each operation falls to the busiest node. The **forecast** is the rate at which that
node would fill one core of its own, without the network and the clients. It is not a measurement.

{table(head, nodes)}
**What do more shards cost on the same three nodes?** They split the same writes into more log entries.

{table(["Shards", "Throughput, in % of that of three shards"], shards)}"""


def other(writer: Writer) -> str:
    rates = [
        ["Acquire or release by a single client, p50 in ms", writer.spread("single", "write p50")],
        ["Handoffs of one lock among 50 clients, per second", writer.spread("handoff", "handoffs/s")],
        ["Keep-alives of 10,000 sessions, per second", writer.spread("keepalive", "ops/s")],
        ["Throughput with access control and 101 roles, as a share of that without", writer.spread("access", "on ÷ off")],
    ]
    idle = [[count, writer.median(f"idle-{count}", "MB"), writer.median(f"idle-{count}", "% of a core")] for count in ("16", "256")]
    return f"""\
**How fast are other calls?** These go through the Rust client.

{table(["Measurement", "Result"], rates)}
**What does an idle node cost?** These figures are from single runs.

{table(["Shards", "Memory, MB", "CPU, % of a core"], idle)}
A gateway needs {writer.median("fleet", "idle KiB")} KiB for an idle connection, and {writer.median("fleet", "waiting KiB")} KiB for one that waits for a lock.
"""


def sections(bench: Bench, labels: Labels) -> list[Section]:
    """If all sections are complete, one more names the origin of all. Otherwise each names its own."""
    writer = Writer(bench.results, labels.machine)
    compared = "each-1k each-10k shared sockets"
    done = [
        writer.section("Everyday loads", "everyday", everyday),
        writer.section("After a failure", "faults", failover),
        writer.section("Sustained load", "sustained million", sustained),
        writer.section("Beside etcd, ZooKeeper and Redis", compared, comparison),
        writer.section("Nodes and shards", "nodes shards", scaling),
        writer.section("Other rates and memory", "single handoff keepalive access idle-16 idle-256 fleet", other),
        writer.section("Details of the comparison", f"{compared} steady", comparison_details),
    ]
    if not any(section.missing for section in done):
        return [*done, Section(MACHINE, f"## {MACHINE}\n\n{origin(bench, labels)}\n", ["disk"], [])]
    for section in done:
        section.text += f"\n{origin(bench, labels)}\n"
    return done
