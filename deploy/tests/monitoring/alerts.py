"""Makes each fault in a deployment of its own, several at once, under one Prometheus whose rules run 30 times as fast."""

import contextlib
import json
import os
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from deployment import PORTS, Deployment
from faults import FAULTS
from servers import DEPLOY, prometheus, query, request, set_targets, until

SPEED = 30
PROMETHEUS = "http://127.0.0.1:8099"
BLACKBOX = "127.0.0.1:8097"
# The longest `for` of a rule, and a few scrapes: by then each alert that a fault causes has fired.
LONGEST = 600 / SPEED + 4
# The number of deployments that run at the same time.
AT_ONCE = 3 * len(os.sched_getaffinity(0))


def faster(text):
    def scale(found):
        seconds = int(found[2]) * {"s": 1, "m": 60, "h": 3600}[found[3]] // SPEED
        # Elections and restarts do not get faster, and the shortest `for` must stay the shortest.
        least = 1 if found[1] != "for: " else 5 if found[3] == "s" else 7
        return f"{found[1]}{max(seconds, least)}s"

    # NoRouter waits until ShardsDown has fired, which can depend on five real seconds of a member's silence.
    # RequestsFail in turn waits for NoRouter.
    for alert in ("NoRouter", "RequestsFail"):
        text = re.sub(rf"(alert: Wardlock{alert}\n.*?for: )1m", r"\g<1>8m", text, count=1, flags=re.DOTALL)
    text = re.sub(r"(for: |interval: |offset |\[)(\d+)([smh])\b", scale, text).replace("> 300", f"> {300 // SPEED}")
    # All clusters share a few cores, so they get an objective that they can meet.
    return text.replace("vector(0.01)", "vector(0.1)")


def alerts(cluster, ever=False):
    series = f'ALERTS{{alertstate="firing", cluster="{cluster}"}}'
    return {labels["alertname"] for labels, _ in query(PROMETHEUS, f"max_over_time({series}[1h])" if ever else series)}


def firing(cluster):
    """The labels and annotations of the alerts that fire now, as text."""
    active = json.loads(request(f"{PROMETHEUS}/api/v1/alerts")[1])["data"]["alerts"]
    own = [each for each in active if each["state"] == "firing" and each["labels"].get("cluster") == cluster]
    return " ".join(f"{key}={value};" for each in own for key, value in (each["labels"] | each["annotations"]).items())


def suffer(cluster, make, expected):
    name, began = make.__name__, time.monotonic()
    steps = make(cluster)
    if steps:
        next(steps)
    if make.culprit:
        first = until(f"{name} fires", lambda: firing(name))
        assert make.culprit in first, f"the first alert of {name} does not name {make.culprit}: {first}"
    until(f"{name} fires {expected}", lambda: alerts(name, ever=True) >= expected)
    time.sleep(max(0, began + LONGEST - time.monotonic()))
    if make.finding:
        until(f"doctor finds {make.finding} in {name}", lambda: make.finding in cluster.findings())
    if steps:
        next(steps, None)
        until(f"the alerts of {name} end", lambda: not alerts(name))


def check(program, folder, libraries, chosen):
    """Runs the faults whose names are `chosen`, or all of them."""
    rules = set(re.findall(r"alert: (\w+)", (DEPLOY / "prometheus/alerts.yml").read_text()))
    assert rules == set().union(*(expected for _, _, expected in FAULTS)), "each alert needs a fault"
    # The gateways of the test have no TLS.
    (folder / "blackbox.yml").write_text((DEPLOY / "prometheus/blackbox.yml").read_text().split("    http:\n")[0])
    clusters, discovery = {}, threading.Lock()

    def discover():
        with discovery:
            running = list(clusters.items())
            set_targets(folder / "nodes.yml", [(name, each.discovered) for name, each in running])
            set_targets(folder / "routers.yml", [(name, each.router_probes) for name, each in running])
            set_targets(folder / "probes.yml", [(name, each.probed) for name, each in running], exporter=BLACKBOX)

    def stage(number):
        make, nodes, expected = FAULTS[number]
        name = make.__name__
        cluster = Deployment(program, folder / name, 8100 + PORTS * number, "--nodes", str(nodes))
        try:
            cluster.libraries, cluster.discover, cluster.probed = libraries, discover, []
            cluster.start_front()
            clusters[name] = cluster
            discover()
            cluster.change()
            until(f"{name} is scraped", lambda: len(query(PROMETHEUS, f'up{{cluster="{name}"}} == 1')) == nodes + 3)
            cluster.repeat(0.15, lambda turn: cluster.call(f"/config/load/{turn}", {"value": "1"}, "PUT", seconds=1))
            suffer(cluster, make, expected)
        finally:
            fired = alerts(name, ever=True)
            print(f"{name:28}{' '.join(sorted(fired)) or 'silent'}", flush=True)
            clusters.pop(name, None)
            discover()
            cluster.close()
            cluster.wait()
        assert fired == expected, f"{name} must fire {expected or 'nothing'}"

    with contextlib.ExitStack() as ends, ThreadPoolExecutor(AT_ONCE) as threads:
        ends.enter_context(prometheus(PROMETHEUS, folder, faster))
        command = ["prometheus-blackbox-exporter", f"--web.listen-address={BLACKBOX}", "--log.level=error"]
        blackbox = ends.enter_context(subprocess.Popen([*command, "--config.file=blackbox.yml"], cwd=folder))
        ends.callback(blackbox.kill)
        until("NotScraped fires without targets", lambda: alerts("") == {"WardlockNotScraped"})
        numbers = [number for number, (make, _, _) in enumerate(FAULTS) if not chosen or make.__name__ in chosen]
        assert len(numbers) == len(chosen or FAULTS), f"not all of {chosen} are in faults.py"
        runs = [threads.submit(stage, number) for number in numbers]
        wrong = [repr(run.exception()) for run in runs if run.exception()]
        assert not wrong, "\n".join(wrong)
