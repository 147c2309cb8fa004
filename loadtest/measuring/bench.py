"""Runs the load generator against new Wardlock clusters and against other systems."""

import argparse
import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from . import clusters
from .loads import Load
from .results import Figures, Results
from .shell import find, output

RELEASE = Path(__file__).resolve().parents[2] / "target/release"
BUILD = "cargo build --release -p wardlock -p wardlock-loadtest --features wardlock-loadtest/peers"
ZOOKEEPER_WARMUP = "--closed-loop --clients 1000 --warmup 0 --duration 30s"
# The values that --trial gives to these options.
TRIAL = {"--warmup": "0", "--duration": "1s", "--rate": "500", "--sessions": "50", "--connections": "5"}
TRIAL |= {"--kills": "1", "--pauses": "1", "--cuts": "1"}


class Bench:
    """The load generator, the other systems, and the results."""

    def __init__(self, loadtest: str, is_trial: bool, scratch: Path) -> None:
        self.loadtest, self.is_trial, self.scratch = loadtest, is_trial, scratch
        self.certs, self.peers_dir = scratch / "certs", str(scratch / "peers")
        self.results = Results()
        # The targets and the versions of the other systems.
        self.targets: dict[str, str] = {}
        self.versions: dict[str, str] = {}

    def report(self, command: str, *more: str) -> Any:
        """Runs a command of the load generator, and returns its JSON, which stays in `report.json`."""
        words = command.split()
        if self.is_trial:
            words = [lighter(option, word) for option, word in zip(["", *words], words, strict=False)]
            words += ["--rate", "500", "--sessions", "50"] if "--profile" in words else []
        file = self.scratch / "report.json"
        file.unlink(missing_ok=True)
        output(self.loadtest, *words, *more, "--json", str(file))
        return json.loads(file.read_text())

    def run(self, target: str, options: str, *more: str) -> Figures:
        """Runs a load against servers that run already."""
        report = self.report(f"run {options} --target {target}", *more)
        if not report["throughput_ops_per_s"]:
            raise RuntimeError(f"no operation was answered in {report['seconds']} s: {report['errors_by_kind']}")
        latency, memory, threads = report["latency_ms"], report["server_memory_bytes"], report["server_threads"]
        busiest = threads[0]["cpu_us_per_op"] if threads else None
        by_name: dict[str, float] = {}
        for thread in threads:
            key = f"µs/op in {thread['name']}"
            by_name[key] = by_name.get(key, 0) + thread["cpu_us_per_op"]
        return {
            "ops/s": report["throughput_ops_per_s"],
            "handoffs/s": latency["handoff"]["count"] / report["seconds"] or None,
            **{f"{kind} {rank}": latency[kind][rank] for kind in ("read", "write") for rank in ("p50", "p99")},
            "cores": report["server_cpu_cores"],
            "µs/op": report["server_cpu_us_per_op"],
            **by_name,
            "busiest µs/op": busiest,
            "forecast": 1e6 / busiest if busiest and report["offered_ops_per_s"] is None else None,
            "generator µs/op": report["generator_cpu_us_per_op"],
            "MB": memory and memory / 1e6,
            "unanswered": report["errors"] + report["generator"]["dropped"],
        }

    def measure(self, load: Load, wardlock: str) -> Figures:
        """Runs a load, on a new cluster if it is one of Wardlock. A build without the socket has no figures for it."""
        if load.system != "wardlock":
            if load.system not in self.targets:
                raise RuntimeError(f"{load.system} did not start")
            return self.run(self.targets[load.system], load.options)
        with contextlib.ExitStack() as stack:
            more = ["--protocol", load.protocol]
            if load.is_dev:
                cluster = stack.enter_context(clusters.dev(wardlock, load.shards))
            else:
                if not self.certs.exists():
                    clusters.make_certificates(wardlock, self.certs)
                cluster = stack.enter_context(clusters.nodes(wardlock, load.shards, self.certs))
                more += ["--certs", str(self.certs)]
            if load.protocol == "socket" and not cluster.has_socket():
                return {}
            return self.run(cluster.target, load.options, *more)

    @contextlib.contextmanager
    def peers(self, loads: Iterable[Load]) -> Iterator[None]:
        """Runs the other systems that these loads need."""
        systems = sorted({load.system for load in loads} - {"wardlock"})
        try:
            for system in systems:
                self.results.attempt(f"start of {system}", partial(self.start, system))
            yield
        finally:
            if systems:
                subprocess.run([self.loadtest, "peers", "down", "--dir", self.peers_dir], stdout=sys.stderr)

    def start(self, system: str) -> Figures:
        said = output(self.loadtest, "peers", "up", system, "--dir", self.peers_dir)
        self.targets[system] = target = find(rf"--target ({system}://\S+)", said)
        if system == "zookeeper":
            with socket.create_connection(("127.0.0.1", int(target.rpartition(":")[2])), timeout=10) as server:
                server.sendall(b"srvr")
                about = server.makefile().readline()
        else:
            about = output("etcd" if system == "etcd" else "redis-server", "--version")
        self.versions[system] = find(r"(\d+\.\d+\.\d+)", about)
        return self.run(target, ZOOKEEPER_WARMUP) if system == "zookeeper" else {}

    def notes(self) -> str:
        trial = ["**This is a trial with tiny loads. Its figures mean nothing.**"] if self.is_trial else []
        return " ".join([*trial, *self.results.notes()])


def lighter(option: str, value: str) -> str:
    """The value of an option in a trial."""
    if option == "--clients":
        return ",".join(str(int(clients) // 50 + 1) for clients in value.split(","))
    return value if value == "per-client" else TRIAL.get(option, value)


def binary(path: str) -> str:
    if not (os.path.isfile(path) and os.access(path, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{path} is not a binary; run: {BUILD}")
    return os.path.abspath(path)


def count(text: str) -> int:
    if not (text.isdecimal() and int(text) > 0):
        raise argparse.ArgumentTypeError("must be a whole number, 1 or more")
    return int(text)


def add_binaries(parser: argparse.ArgumentParser) -> None:
    """Adds the options `wardlock` and `loadtest`."""
    add = parser.add_argument
    add(
        "wardlock",
        nargs="?",
        type=binary,
        default=str(RELEASE / "wardlock"),
        metavar="BINARY",
        help="the build to measure (default: target/release/wardlock)",
    )
    add(
        "--loadtest",
        type=binary,
        default=str(RELEASE / "wardlock-loadtest"),
        metavar="BINARY",
        help="the load generator (default: target/release/wardlock-loadtest)",
    )


def make_parser(description: str | None, names: Iterable[str], rounds: int) -> argparse.ArgumentParser:
    """A parser for a command that measures in rounds. `names` are the values of --only."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_binaries(parser)
    add, choices = parser.add_argument, list(names)
    add("--only", nargs="+", choices=choices, default=choices, metavar="NAME", help=f"some of {', '.join(choices)}")
    add("--rounds", type=count, default=rounds, metavar="COUNT", help=f"default: {rounds}")
    add("--minutes", type=float, default=float("inf"), help="start no round that would end later than this")
    add("--trial", action="store_true", help="one round of tiny loads, to check the installation")
    return parser


@contextlib.contextmanager
def open_bench(options: argparse.Namespace) -> Iterator[Bench]:
    """Prepares the environment of the measurements. Ctrl-C ends the block, and keeps the results so far."""
    if options.trial:
        options.rounds = 1
    for name in [name for name in os.environ if name.startswith("WARDLOCK_")]:
        del os.environ[name]
    with tempfile.TemporaryDirectory(prefix="wardlock-figures-") as scratch:
        bench = Bench(options.loadtest, options.trial, Path(scratch))
        try:
            yield bench
        except KeyboardInterrupt:
            bench.results.failed.append("all after an interrupt")
