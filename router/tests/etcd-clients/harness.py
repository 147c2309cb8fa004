"""The checks and measurements of `run`, which prepares the programs and describes the arguments."""

import itertools
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from fronts import faults
from fronts.cluster import Wardlock
from fronts.locker import Locker
from fronts.processes import HOST, workplace

import lockers
import security
from lockers import Program
from members import Etcd, etcdctl

LISTEN = "--etcd-listen"
CHAOS_LEASE_MILLIS = 15_000
RATE_ROUNDS = 5
# Each refusal has these words.
REFUSAL = "locks and elections"
# Commands of etcdctl, with their input. The transaction is that of a lock, but has no lease.
KEY_VALUE_USES = {
    "get --prefix config/": "",
    "del --prefix config/": "",
    "compaction 1": "",
    "txn": 'create("config/a") = "0"\n\nput config/a 1\n\n\n',
}


def check_each(server: str, started: list[Locker], rivals: list[Locker]) -> None:
    with ThreadPoolExecutor(len(started)) as pool:
        checks = [pool.submit(lockers.check, *pair) for pair in zip(started, rivals, strict=True)]
    if failures := [failure for check in checks if (failure := check.exception())]:
        raise BaseExceptionGroup(f"programs fail on {server}", failures)
    print(f"{server}, programs that pass: {', '.join(locker.name for locker in started)}")


def check_refusals(port: int, started: list[Locker]) -> None:
    for locker in started:
        lockers.expect_error(locker, "put", "config/a", REFUSAL)
    for command, stdin in KEY_VALUE_USES.items():
        result = etcdctl(port, *command.split(), stdin=stdin)
        assert result.returncode != 0 and "Unimplemented" in result.stderr and REFUSAL in result.stderr, result
    print("Wardlock refuses the use as a key-value store, and each library shows why")


def rounds(programs: list[Program], started: list[Locker], *natives: Locker) -> Iterator[faults.Round]:
    rivals = [locker for program, locker in zip(programs, started, strict=True) if program.can_contend]
    return itertools.repeat(faults.Round(lockers.PREFIX, [*started, *natives], [*rivals, *natives]))


def outlasting_leases(fault: faults.Fault) -> faults.Fault:
    """The same fault, with enough time afterwards for a lease to expire if its keep-alives do not resume."""

    @contextmanager
    def longer() -> Iterator[Callable[[], None]]:
        def strike_and_wait() -> None:
            strike()
            time.sleep(1.3 * CHAOS_LEASE_MILLIS / 1000)

        with fault() as strike:
            yield strike_and_wait

    return longer


def run_chaos(
    server: Etcd | Wardlock, programs: list[Program], started: list[Locker], seconds: float, *natives: Locker
) -> None:
    for program, locker in zip(programs, started, strict=True):
        if program.renews:
            locker.kept_millis = CHAOS_LEASE_MILLIS
    longer = {name: outlasting_leases(fault) for name, fault in server.faults.items()}
    report(server.name, faults.run(longer, rounds(programs, started, *natives), 1, seconds))


def report(server: str, totals: dict[str, faults.Totals]) -> None:
    faults.print_table({server: totals})
    faults.assert_safe(totals)


def check_wardlock(stack: ExitStack, wardlock: Wardlock, programs: list[Program], chaos_seconds: float | None) -> None:
    started = [program.start(stack, wardlock.front.port) for program in programs]
    check_each(wardlock.name, started, [wardlock.native_locker(stack, locker.family) for locker in started])
    natives = [wardlock.native_locker(stack, family) for family in ("lock", "election")]
    if chaos_seconds is not None:
        return run_chaos(wardlock, programs, started, chaos_seconds, *natives)
    check_refusals(wardlock.front.port, started)
    kills = {name: wardlock.faults[name] for name in ("each leader is killed", "each gateway is killed")}
    report(wardlock.name, faults.run(kills, rounds(programs, started, *natives), 1, 0))
    # A library logs in the same way for its elections.
    security.check(stack, wardlock, [program for program in programs if program.family == "lock"])
    print("\nWardlock checks certificates, bearer tokens and rules")


def check_etcd(stack: ExitStack, etcd: Etcd, programs: list[Program]) -> None:
    for program in programs:
        if program.has_one_key:
            program.family = "key"
    started = [program.start(stack, etcd.front.port) for program in programs]
    firsts = {program.family: program for program in reversed(programs)}
    check_each(etcd.name, started, [firsts[locker.family].start(stack, etcd.front.port) for locker in started])
    for locker in started:
        locker.expect(True, "put", "config/a")
    run_chaos(etcd, programs, started, 0)


def measure_rates(wardlock: Wardlock, etcd: Etcd, built: Path, seconds: float) -> None:
    # The clients connect to the nodes, as they do to the members of etcd.
    for router in wardlock.routers:
        router.kill()
    runs: dict[tuple[str, int], list[list[float]]] = {}
    for clients in (64, 1) * RATE_ROUNDS:
        for server in (wardlock, etcd):
            words = [f"-clients={clients}", f"-duration={seconds}s", *(f"{HOST}:{port}" for port in server.node_ports)]
            figures = subprocess.check_output([built / "rates", *words], text=True).split()
            runs.setdefault((server.name, clients), []).append([float(figure) for figure in figures])

    print("| Server | Clients | Locks taken and released per second | Against etcd | Lock and unlock, p50 / p99 |")
    print("|---|---|---|---|---|")
    for (name, clients), results in runs.items():
        rates, p50s, p99s = zip(*results, strict=True)
        ratio = statistics.median(rates) / statistics.median(rate for rate, _, _ in runs[etcd.name, clients])
        rate = f"{statistics.median(rates):,.0f} ({min(rates):,.0f} to {max(rates):,.0f})"
        latency = f"{statistics.median(p50s):.2f} / {statistics.median(p99s):.2f} ms"
        print(f"| {name} | {clients} | {rate} | {ratio:.2f} × | {latency} |")


def main(binary: str, built: Path, part: str, seconds: float | None) -> None:
    with workplace() as place, ExitStack() as stack:
        if part == "baseline":
            check_etcd(stack, Etcd(stack, place), lockers.programs(built))
        elif part == "rates":
            measure_rates(Wardlock(stack, place, binary, LISTEN), Etcd(stack, place), built, seconds or 4)
        else:
            check_wardlock(stack, Wardlock(stack, place, binary, LISTEN), lockers.programs(built), seconds)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), sys.argv[3], float(sys.argv[4]) if sys.argv[4:] else None)
