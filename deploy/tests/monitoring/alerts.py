"""Makes each fault in a cluster of its own, all at once, under one Prometheus whose rules run 30 times as fast."""

import contextlib
import json
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from faults import FAULTS
from servers import DEPLOY, Cluster, prometheus, query, request, set_targets, until

SPEED = 30
PROMETHEUS = "http://127.0.0.1:8099"
BLACKBOX = "127.0.0.1:8097"
# The longest `for` of a rule, and a few scrapes: by then each alert that a fault causes has fired.
LONGEST = 600 / SPEED + 4


def faster(text):
    def scale(found):
        seconds = int(found[2]) * {"s": 1, "m": 60, "h": 3600}[found[3]] // SPEED
        # Elections and restarts do not get faster.
        return f"{found[1]}{max(seconds, 5 if found[1] == 'for: ' else 1)}s"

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
    if steps:
        next(steps, None)
        until(f"the alerts of {name} end", lambda: not alerts(name))


def check(program, folder, libraries):
    rules = set(re.findall(r"alert: (\w+)", (DEPLOY / "prometheus/alerts.yml").read_text()))
    assert rules == set().union(*(expected for _, _, expected in FAULTS)), "each alert needs a fault"
    # The gateways of the test have no TLS.
    (folder / "blackbox.yml").write_text((DEPLOY / "prometheus/blackbox.yml").read_text().split("    http:\n")[0])
    with contextlib.ExitStack() as waits, contextlib.ExitStack() as ends, ThreadPoolExecutor(len(FAULTS)) as threads:
        waits.enter_context(prometheus(PROMETHEUS, folder, faster))
        command = ["prometheus-blackbox-exporter", f"--web.listen-address={BLACKBOX}", "--log.level=error"]
        blackbox = subprocess.Popen([*command, "--config.file=blackbox.yml"], cwd=folder)
        waits.callback(blackbox.wait)
        ends.callback(blackbox.kill)
        discovery = threading.Lock()

        def discover():
            with discovery:
                set_targets(folder / "nodes.yml", [(name, each.discovered) for name, each in clusters.items()])
                set_targets(folder / "probes.yml", [(name, each.probed) for name, each in clusters.items()], exporter=BLACKBOX)

        def start(number):
            make, nodes, _ = FAULTS[number]
            time.sleep(number / 4)
            cluster = Cluster(program, folder / make.__name__, 8100 + 10 * number, "--processes", "--nodes", str(nodes))
            waits.callback(cluster.wait)
            ends.callback(cluster.close)
            cluster.libraries, cluster.discover = libraries, discover
            cluster.discovered, cluster.probed = list(cluster.probes), []
            cluster.repeat(0.15, lambda turn: cluster.call(f"/config/load/{turn}", {"value": "1"}, "PUT", seconds=1))
            return make.__name__, cluster

        clusters = dict(threads.map(start, range(len(FAULTS))))
        until("NotScraped fires without targets", lambda: alerts("") == {"WardlockNotScraped"})
        discover()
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
