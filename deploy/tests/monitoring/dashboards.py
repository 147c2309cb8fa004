"""Runs each query of each dashboard against the Prometheus of `wardlock dev --observe`, under load."""

import json
import math
import os
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from servers import DEPLOY, Cluster, query, request, until

# Five rows of three.
MAX_PANELS = 15
# A healthy cluster has no series of these metrics. alerts.py has a fault for each.
IN_TROUBLE = {"wardlock_blocking_hold_seconds", "wardlock_dominant_client_acquire_rate", "wardlock_fullest_session_ratio"}
# Queries that show a series only during an incident, or with a probe or a backup schedule.
MAY_BE_EMPTY = "|".join([*IN_TROUBLE, "ALERTS", "probe_success", "backup_last", '"stall"', "burn_rate", "router_serving", r"^topk.*\) > 0\)$"])
# Takes the place of Grafana, which Debian does not have: it serves the provisioning folder that it is given.
GRAFANA = f"""#!/bin/sh
exec {sys.executable} -m http.server -b "$GF_SERVER_HTTP_ADDR" -d "$GF_PATHS_PROVISIONING" "$GF_SERVER_HTTP_PORT"
"""


class WebhookTarget(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(204)
        self.end_headers()


def queries():
    """Checks the structure of the dashboards, and yields the place, the text and the legend's labels of each query."""
    dashboards = [json.loads(file.read_text()) for file in sorted(DEPLOY.glob("grafana/dashboards/*.json"))]
    assert len({dashboard["uid"] for dashboard in dashboards}) == len(dashboards) == 6
    for dashboard in dashboards:
        name, panels = dashboard["title"], dashboard["panels"]
        assert len({panel["id"] for panel in panels}) == len(panels), f"{name} repeats a panel's id"
        assert len(panels) <= MAX_PANELS, f"{name} has more than {MAX_PANELS} panels"
        variables = dashboard["templating"]["list"]
        used = set(re.findall(r"\$\{?([a-z]+)", json.dumps(dashboard)))
        assert used == {variable["name"] for variable in variables}, name
        for variable in variables[1:]:
            series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            yield f"{name}, variable", series, [label]
        for annotation in dashboard["annotations"]["list"]:
            yield f"{name}, {annotation['name']}", annotation["expr"], []
        for panel in panels:
            assert panel["datasource"]["uid"] == "${datasource}" and panel["description"], panel["title"]
            for target in panel["targets"]:
                # Grafana makes this window four times the query's `interval`, or else the data source's. It ignores the panel's.
                assert "$__rate_interval" not in target["expr"] or target.get("interval") == "1m", panel["title"]
                yield f"{name}, {panel['title']}", target["expr"], re.findall(r"{{(\w+)}}", target["legendFormat"])


def load(cluster, target):
    options = "--rate 1000 --clients 50 --names 20 --wait 1s --ttl 6s --warmup 0s --duration 100s"
    cluster.spawn([cluster.program.with_name("wardlock-loadtest"), "run", "--server", cluster.url, *options.split()])
    cluster.call("/webhooks", {"url": target, "prefix": "load/"})
    cluster.command("lock", "run", "--at-least", "1h", "load/job", "--", "true")
    cluster.repeat(0.1, lambda turn: cluster.call(f"/config/load/{turn}", {"value": "1"}, "PUT"))
    cluster.repeat(0.1, lambda _: cluster.call("/config/load/0?consistency=stale&maxAge=1"))
    cluster.repeat(0.1, lambda _: cluster.call("/watch?prefix=load/&wait=1"))


def check(program, folder, programs, manual):
    home = programs / "grafana"
    for path, text in (("bin/grafana", GRAFANA), ("conf/defaults.ini", "")):
        (home / path).parent.mkdir(parents=True)
        (home / path).write_text(text)
        (home / path).chmod(0o755)
    receiver = ThreadingHTTPServer(("127.0.0.1", 0), WebhookTarget)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    target = f"http://127.0.0.1:{receiver.server_port}"
    options = ["--observe", "--dns-listen", "127.0.0.1:0", "--redis-listen", "127.0.0.1:0", "--webhook-targets", target]
    options += ["--etcd-listen", "127.0.0.1:0"]
    cluster = Cluster(program, folder / "observed", 8080, *options, environment={"GRAFANA_HOME": str(home)})
    try:
        prometheus, grafana = cluster.ready["prometheus"], cluster.ready["grafana"]
        assert f"url: {prometheus}\n" in request(f"{grafana}/datasources/wardlock.yml")[1]
        provisioned = json.loads(re.search(r"path: (.*)", request(f"{grafana}/dashboards/wardlock.yml")[1])[1])
        assert sorted(os.listdir(provisioned)) == sorted(os.listdir(DEPLOY / "grafana/dashboards"))
        load(cluster, target)
        until("Prometheus is ready", lambda: request(f"{prometheus}/-/ready")[0] == 200)
        until("all are scraped", lambda: len(query(prometheus, "sum_over_time(up[1m]) >= 2")) == 4)

        (busiest, _), = query(prometheus, "topk(1, wardlock_log_batch_entries_count)")
        values = {"$cluster": "dev", "$instance": busiest["instance"], "$__rate_interval": "20s"}

        def has_numbers(expression, legend):
            found = query(prometheus, re.sub(r"\$\w+", lambda name: values[name[0]], expression))
            is_shown = found or re.search(MAY_BE_EMPTY, expression)
            return is_shown and all(math.isfinite(value) and set(legend) <= set(labels) for labels, value in found)

        asked = list(queries())
        for place, expression, legend in asked:
            until(f"{place} has numbers: {expression}", lambda: has_numbers(expression, legend), 30)
        served = {name for at in (*cluster.probes, cluster.gateway)
                  for name in re.findall(r"# TYPE (\w+)", request(f"http://{at}/metrics")[1])}
        assert served == manual - IN_TROUBLE, f"the manual and the cluster differ in {served ^ (manual - IN_TROUBLE)}"
        print(f"{len(asked)} queries of the dashboards return numbers; {len(served)} metrics are served")

        cluster.dev.kill()
        servers = [prometheus, grafana, *(f"http://{at}" for at in cluster.probes)]
        until("all servers end with `wardlock dev`", lambda: not any(request(url)[0] for url in servers))
    finally:
        cluster.close()
        cluster.wait()
