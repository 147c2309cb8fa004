"""The checks and measurements of `run`, which prepares the programs and describes the arguments."""

import os
import re
import shlex
import statistics
import subprocess
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import redis
from fronts import faults
from fronts.cluster import Wardlock
from fronts.locker import Locker, start_all
from fronts.processes import HOST, free_port, workplace

import commands
import lockers
import mixed
from servers import Redis, RedisServer, connect

LISTEN = "--redis-listen"
RATE_ROUNDS = 3
PIPELINES = (1, 16)


def run_redis_py_tests(built: Path, place: Path, server: Redis | Wardlock) -> None:
    tests = place / server.name / "tests"
    tests.mkdir(parents=True)
    (tests / "__init__.py").touch()
    (tests / "conftest.py").write_text((lockers.SOURCES / "python/conftest.py").read_text())
    release = f"redis-{redis.__version__}"
    with tarfile.open(built / f"{release}.tar.gz") as package:
        for name in ("test_lock.py", "test_asyncio/test_lock.py"):
            source = package.extractfile(f"{release}/tests/{name}")
            assert source
            (tests / name.replace("/", "_")).write_bytes(source.read())
    pytest = [sys.executable, "-m", "pytest", "-q", "--asyncio-mode=auto", "--disable-warnings", str(tests)]
    pytest += ["-o", "asyncio_default_fixture_loop_scope=function"]
    for protocol in ("2", "3"):
        env = os.environ | {"REDIS_PORT": str(server.front.port), "REDIS_PROTOCOL": protocol}
        # Some tests allow only half a second between two commands, so those that fail get two more attempts.
        for selection in ("--cache-clear", "--last-failed", "--last-failed"):
            result = subprocess.run([*pytest, selection], env=env, cwd=tests.parent, stdout=subprocess.PIPE, text=True)
            print(f"{server.name}, redis-py's lock tests, RESP{protocol}: {result.stdout.splitlines()[-1]}")
            if result.returncode == 0:
                break
        assert result.returncode == 0, result.stdout


def check_libraries(built: Path, place: Path, server: Redis | Wardlock, started: list[Locker]) -> None:
    with ThreadPoolExecutor() as pool:
        redisson = next(locker for locker in started if locker.name == "Redisson")
        watchdog = pool.submit(lockers.check_watchdog, redisson, connect(server.front.port))
        run_redis_py_tests(built, place, server)
        watchdog.result()
    for locker in started:
        lockers.check(locker, connect(server.front.port))
        if locker.name in lockers.WAITING and isinstance(server, Wardlock):
            lockers.check_wake_up(locker, connect(server.front.port))
        if locker.name.startswith("Laravel") and isinstance(server, Wardlock):
            lockers.check_refusal(locker)
    print(f"{server.name}, programs that pass: {', '.join(locker.name for locker in started)}")


def logged_refusals(place: Path) -> set[str]:
    """Leaves out the refusals that redis-py's tests and `check_refusal` ask for."""
    lines = (line for log in place.glob("router-*.log") for line in log.read_text().splitlines())
    return {line for line in lines if "was refused" in line and not re.search("SET needs NX|24 hours", line)}


def check(binary: str, built: Path, place: Path, only_faults: bool, seconds: float) -> None:
    totals: dict[str, dict[str, faults.Totals]] = {}
    with ExitStack() as stack:
        baseline, wardlock = Redis(stack, place), Wardlock(stack, place, binary, LISTEN)
        commands.compare(baseline.primary.port, wardlock.ports[0], "commands", commands.cases())
        earlier_refusals = logged_refusals(place)
        # Libraries remember what a server supports, so each server gets its own programs.
        programs = {}
        for server in (baseline, wardlock):
            started = start_all(stack, lockers.programs(built), server.front.port, lockers.PREFIX)
            if not only_faults:
                check_libraries(built, place, server, started)
            programs[server.name] = [locker for locker in started if locker.name not in lockers.CARELESS]
        # Users take such a line for proof that their program does not fit.
        refusals = logged_refusals(place) - earlier_refusals
        assert not refusals, f"a listed library causes a refusal: {refusals}"
        if not only_faults:
            commands.compare(baseline.primary.port, wardlock.ports[0], "scripts", commands.script_cases())
        rounds = faults.by_turns(lockers.PREFIX, programs[wardlock.name], wardlock.native_locker(stack))
        totals[wardlock.name] = faults.run(wardlock.faults, rounds, 1, seconds)
        repeats = max(total.rounds for total in totals[wardlock.name].values())
        rounds = faults.by_turns(lockers.PREFIX, programs[baseline.name])
        totals[baseline.name] = faults.run(baseline.faults, rounds, repeats, 0)

    faults.print_table(totals)
    faults.assert_safe(totals[wardlock.name])
    overlaps = [overlap for total in totals[baseline.name].values() for overlap in total.overlaps]
    assert overlaps, "a replica without the lock was promoted, so the check must find two holders on Redis"
    print(f"\nOn Redis, {overlaps[0]}.")


def measure_rates(binary: str, built: Path, place: Path, seconds: float) -> None:
    runs: dict[tuple[str, int], list[list[float]]] = {}
    with ExitStack() as stack:
        durable = ["--appendonly", "yes", "--appendfsync", "always"]
        ports = {
            "Wardlock: three nodes with fsync, and a router": Wardlock(stack, place, binary, LISTEN).ports[0],
            "Redis: one server with fsync": RedisServer(stack, place, free_port(), *durable).port,
            "Redis: one server, in memory": RedisServer(stack, place, free_port()).port,
        }
        for depth in PIPELINES * RATE_ROUNDS:
            for name, port in ports.items():
                options = f"-address {HOST}:{port} -pipeline {depth} -duration {seconds}s".split()
                figures = subprocess.check_output([built / "rates", *options], text=True).split()
                runs.setdefault((name, depth), []).append([float(figure) for figure in figures])

    print("| Server | Pipeline | Locks taken and released per second | Round trip, p99 |\n|---|---|---|---|")
    for (name, depth), rounds in runs.items():
        rates, p99s = zip(*rounds, strict=True)
        rate = f"{statistics.median(rates):,.0f} ({min(rates):,.0f} to {max(rates):,.0f})"
        print(f"| {name} | {depth if depth > 1 else 'none'} | {rate} | {statistics.median(p99s):.1f} ms |")


def exec_chaos(binary: str, built: Path, seconds: str) -> None:
    careful = {name: words for name, words in lockers.programs(built).items() if name not in lockers.CARELESS}
    options = [f"--redis={name}={shlex.join(words)}" for name, words in careful.items()]
    os.execl(".ci/tests/clients", ".ci/tests/clients", binary, "chaos", f"--duration={seconds}s", *options)


def check_mixed(*binaries: str) -> None:
    for of_nodes, other in (binaries, binaries[::-1]):
        with workplace() as place, ExitStack() as stack:
            mixed.check(Wardlock(stack, place, of_nodes, LISTEN), other)


def main(binary: str, built: str, part: str, argument: str = "0") -> None:
    if part == "chaos":
        return exec_chaos(binary, Path(built), argument)
    if part == "mixed":
        return check_mixed(binary, argument)
    with workplace() as place:
        if part == "rates":
            measure_rates(binary, Path(built), place, float(argument) or 2)
        else:
            check(binary, Path(built), place, part == "faults", float(argument))


if __name__ == "__main__":
    main(*sys.argv[1:])
