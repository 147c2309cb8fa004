"""Makes each fault in a cluster of its own, all at once, under one Prometheus whose rules run 30 times as fast."""

import contextlib
import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from faults import FAULTS
from servers import DEPLOY, Cluster, query, request, until

SPEED = 30
PROMETHEUS = "http://127.0.0.1:8099"
# The longest `for` of a rule, and a few scrapes: by then each alert that a fault causes has fired.
LONGEST = 600 / SPEED + 4


def faster(text):
    def scale(found):
        seconds = int(found[2]) * {"s": 1, "m": 60, "h": 3600}[found[3]] // SPEED
        # Elections and restarts do not get faster.
        return f"{found[1]}{max(seconds, 5 if found[1] == 'for: ' else 1)}s"

    return re.sub(r"(for: |interval: |offset |\[)(\d+)([smh])\b", scale, text).replace("> 600", f"> {600 // SPEED}")


def alerts(cluster, ever=False):
    series = f'ALERTS{{alertstate="firing", cluster="{cluster}"}}'
    return {labels["alertname"] for labels, _ in query(PROMETHEUS, f"max_over_time({series}[1h])" if ever else series)}


def set_targets(file, targets):
    file.with_suffix(".new").write_text(json.dumps([{"labels": {"cluster": name}, "targets": at} for name, at in targets]))
    file.with_suffix(".new").replace(file)


def suffer(cluster, make, expected):
    name, began = make.__name__, time.monotonic()
    steps = make(cluster)
    if steps:
        next(steps)
    until(f"{name} fires {expected}", lambda: alerts(name, ever=True) >= expected)
    time.sleep(max(0, began + LONGEST - time.monotonic()))
    if steps:
        next(steps, None)
        until(f"the alerts of {name} end", lambda: not alerts(name))


def check(program, folder, libraries):
    rules = set(re.findall(r"alert: (\w+)", (DEPLOY / "prometheus/alerts.yml").read_text()))
    assert rules == {"WardlockNotScraped"}.union(*(expected for _, _, expected in FAULTS)), "each alert needs a fault"
    for name in ("prometheus.yml", "recording.yml", "alerts.yml"):
        (folder / name).write_text(faster((DEPLOY / "prometheus" / name).read_text()))
    with contextlib.ExitStack() as waits, contextlib.ExitStack() as ends, ThreadPoolExecutor(len(FAULTS)) as threads:
        command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"]
        server = subprocess.Popen([*command, f"--web.listen-address={PROMETHEUS.removeprefix('http://')}"], cwd=folder)
        waits.callback(server.wait)
        ends.callback(server.kill)

        def start(number):
            make, nodes, _ = FAULTS[number]
            time.sleep(number / 4)
            cluster = Cluster(program, folder / make.__name__, 8100 + 10 * number, "--processes", "--nodes", str(nodes))
            waits.callback(cluster.wait)
            ends.callback(cluster.close)
            cluster.libraries = libraries
            cluster.repeat(0.15, lambda turn: cluster.call(f"/config/load/{turn}", {"value": "1"}, "PUT", seconds=1))
            return make.__name__, cluster

        clusters = dict(threads.map(start, range(len(FAULTS))))
        until("Prometheus is ready", lambda: request(f"{PROMETHEUS}/-/ready")[0] == 200)
        until("NotScraped fires without targets", lambda: alerts("") == {"WardlockNotScraped"})
        set_targets(folder / "nodes.yml", [(name, cluster.probes) for name, cluster in clusters.items()])
        set_targets(folder / "routers.yml", [(name, [cluster.gateway]) for name, cluster in clusters.items()])
        targets = sum(nodes + 1 for _, nodes, _ in FAULTS)
        until("all are scraped", lambda: len(query(PROMETHEUS, "up == 1")) == targets and not alerts(""))

        runs = [threads.submit(suffer, clusters[make.__name__], make, expected) for make, _, expected in FAULTS]
        wrong = [repr(run.exception()) for run in runs if run.exception()]
        for make, _, expected in FAULTS:
            fired = alerts(make.__name__, ever=True)
            print(f"{make.__name__:28}{' '.join(sorted(fired)) or 'silent'}")
            if fired != expected:
                wrong.append(f"{make.__name__} must fire {expected or 'nothing'}")
        assert not wrong, "\n".join(wrong)
