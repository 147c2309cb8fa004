"""Stages incidents under load on every protocol, and compares the overview's first row with what the clients have seen."""

import bisect
import json
import math
import re
import subprocess
import time
from pathlib import Path

from deployment import Deployment
from servers import DEPLOY, prometheus, query, set_targets, until

PROMETHEUS = "http://127.0.0.1:8098"
SECONDS = 20
# Operations per second, for `wardlock-loadtest` and for generate.py.
RATES = {"quic": 200, "http": 200, "socket": 200, "redis": 50, "etcd": 50, "dns": 50}
BUCKETS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]


def paused_leader(cluster):
    for _ in range(2):
        leader = until("shard 2 has a leader", lambda: cluster.call("/cluster/shards")["shards"][1]["leader"])
        cluster.pause(cluster.pids[leader])
        time.sleep(1.2)
        cluster.resume()
        time.sleep(4)


def full_memory(cluster):
    return cluster.fill_memory(cluster.session())


def lost_majority(cluster):
    cluster.stop(2)
    cluster.stop(3)
    time.sleep(8)
    cluster.start(2)
    cluster.start(3)


# With each incident, whether it makes requests slow, and whether it makes some fail. An incident that makes many HTTP calls
# returns their number, because the overview counts those, too.
INCIDENTS = [(paused_leader, True, False), (full_memory, False, True), (lost_majority, True, True)]


def start_load(cluster, protocol, python):
    """Returns a function that waits for the end, and gives the clients' number of calls, of failures, and their p99."""
    if protocol in cluster.ready:
        command = [python, Path(__file__).with_name("generate.py"), protocol, cluster.ready[protocol]]
        process = cluster.spawn([*command, str(RATES[protocol]), str(SECONDS)], stdout=subprocess.PIPE)

        def of_script():
            calls = json.load(process.stdout)
            times = sorted(seconds for _, seconds in calls)
            return len(calls), sum(not is_ok for is_ok, _ in calls), times[math.ceil(0.99 * len(times)) - 1]

        return of_script
    report = cluster.folder / f"{protocol}.json"
    options = f"--protocol {protocol} --rate {RATES[protocol]} --duration {SECONDS}s --warmup 0s --force --json {report}"
    options += f" --certs {cluster.ready['certs']} --clients 1500 --sessions 10 --ttl 120s --names 100000 --hold 1ms"
    options += " --connections per-client" if protocol == "http" else ""
    server = cluster.url if protocol == "quic" else cluster.front
    process = cluster.spawn([cluster.program.with_name("wardlock-loadtest"), "run", "--server", server, *options.split()])

    def of_loadtest():
        process.wait(120)
        figures = json.loads(report.read_text())
        answered, errors = figures["service_ms"]["all"], figures["errors"]
        # Its percentiles count a call that fails as 10 s.
        return answered["count"] + errors, errors, None if errors else answered["p99"] / 1000

    return of_loadtest


def overview(title, cluster, protocol, window):
    """The first value of a panel, for one protocol."""
    panels = json.loads((DEPLOY / "grafana/dashboards/overview.json").read_text())["panels"]
    [expression] = (panel["targets"][0]["expr"] for panel in panels if panel["title"] == title)
    expression = expression.replace('"$cluster"', f'"{cluster}", protocol="{protocol}"')
    [(_, value)] = query(PROMETHEUS, expression.replace("$__rate_interval", f"{window}s"))
    return value


def stage(program, folder, python, incident):
    """Yields the differences between the overview and the clients."""
    make, slows, fails = incident
    name = make.__name__
    options = "--dns-listen 127.0.0.1:0 --redis-listen 127.0.0.1:0 --etcd-listen 127.0.0.1:0"
    cluster = Deployment(program, folder / name, 8050, *options.split(), environment={"WARDLOCK_LOG": "wardlock=warn"})
    try:
        cluster.start_front()
        cluster.change()
        if make is full_memory:
            cluster.restart(1, "--memory-budget-mib", "8")
        set_targets(folder / "nodes.yml", [(name, cluster.probes)])
        set_targets(folder / "routers.yml", [(name, [cluster.gateway, *cluster.router_probes])])
        until("all are scraped", lambda: len(query(PROMETHEUS, f'sum_over_time(up{{cluster="{name}"}}[1m]) > 3')) == 7)
        began = time.monotonic()
        loads = {protocol: start_load(cluster, protocol, python) for protocol in RATES}
        time.sleep(5)
        own_calls = make(cluster) or 0
        seen = {protocol: result() for protocol, result in loads.items()}
        time.sleep(2)
        window = math.ceil(time.monotonic() - began) + 2
        for protocol, (generated, failures, p99) in seen.items():
            calls = generated + (own_calls if protocol == "http" else 0)
            counted = overview("Requests", name, protocol, window) * window
            share = 1 - overview("Availability", name, protocol, window)
            shown = overview("Latency", name, protocol, window)
            line = f"{name:14}{protocol:7} calls {calls}, {counted:.0f}; failed {failures / calls:.3f}, {share:.3f}"
            line += f"; p99 {p99 or math.nan:.3f}, {shown:.3f}"
            print(line, flush=True)
            is_counted = math.isclose(counted, calls, rel_tol=0.05)
            is_failed = math.isclose(share, failures / calls, rel_tol=0.1, abs_tol=0.001)
            if make is lost_majority and protocol in ("http", "socket"):
                # Like the client libraries, the generator retries a 503, and a gateway counts each attempt as a request.
                is_counted = math.isclose(counted * (1 - share), calls - failures, rel_tol=0.05)
                is_failed = counted * share >= failures
            # Without a stall, the generators' own delays are as long as the cluster's.
            is_timed = not (slows and p99) or abs(bisect.bisect(BUCKETS, p99) - bisect.bisect(BUCKETS, shown)) <= 1
            if not (is_counted and is_failed and is_timed):
                yield line
        assert any(failures for _, failures, _ in seen.values()) or not fails, f"{name} has made no call fail"
        logs = "".join(file.read_text() for file in [cluster.folder.with_suffix(".log"), *cluster.folder.glob("*.log")])
        assert re.search(r'slow request.* protocol="quic".* shard=\d.* retries=[1-9]', logs) or not slows, f"{name} is in no log"
    finally:
        cluster.close()
        cluster.wait()


def check(program, folder):
    requirements = Path(__file__).with_name("requirements.txt")
    python = subprocess.check_output([".ci/lib/python", requirements], cwd=DEPLOY.parent, text=True).strip() + "/python"
    folder.mkdir()
    print("each pair is what the clients have seen, and what the overview shows")
    with prometheus(PROMETHEUS, folder, lambda text: text.replace(": 15s", ": 1s")):
        wrong = [line for incident in INCIDENTS for line in stage(program, folder, python, incident)]
    assert not wrong, "the overview differs from the clients:\n" + "\n".join(wrong)
