"""Sends alerts to a real Alertmanager with the manual's inhibition rules, and checks which of them it mutes."""

import json
import re
import subprocess
import tempfile
from pathlib import Path

from servers import DEPLOY, request, until

ADDRESS = "127.0.0.1:8093"
API = f"http://{ADDRESS}/api/v2"

Labels = dict[str, str]


def alert(name: str, severity: str, cluster: str, **labels: str) -> Labels:
    return {"alertname": f"Wardlock{name}", "severity": severity, "cluster": cluster, **labels}


# A node that service discovery has dropped has the label `node` in place of `instance`.
NOTIFIED = [
    alert("NodeDown", "page", "a", node="1"),
    alert("NodeDown", "warn", "a", node="2"),
    alert("NodeDown", "page", "a", instance="wl3:7409"),
    alert("NodeDown", "warn", "a", instance="wl4:7409"),
    alert("DiskSlow", "warn", "a", instance="wl3:7409"),
    alert("RequestsFail", "page", "a"),
    alert("ShardsDown", "page", "b"),
    alert("NodeDown", "warn", "b", node="1"),
]
MUTED = [
    alert("NodeDown", "warn", "a", node="1"),
    alert("NodeDown", "warn", "a", instance="wl3:7409"),
    alert("RequestsFail", "warn", "a"),
    *(alert(name, "page", "b") for name in ("RequestsFail", "RequestsSlow", "SessionsLost", "QueueStands")),
    *(alert(name, "warn", "b") for name in ("SessionsAtRisk", "ReplicaBehind", "ReplicaMissing")),
]


def muted() -> list[Labels]:
    alerts = json.loads(request(f"{API}/alerts")[1])
    return [each["labels"] for each in alerts if each["status"]["inhibitedBy"]]


def check() -> None:
    defined = re.findall(r"alert: (\w+)", (DEPLOY / "prometheus/alerts.yml").read_text())
    assert all(labels["alertname"] in defined for labels in NOTIFIED + MUTED), "these alerts exist"
    [rules] = re.findall(r"```yaml\n(inhibit_rules:.*?)```", (DEPLOY / "MONITORING.md").read_text(), re.S)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "config.yml").write_text(f"route: {{receiver: nobody}}\nreceivers: [{{name: nobody}}]\n{rules}")
        command = ["prometheus-alertmanager", "--config.file=config.yml", "--storage.path=data", "--log.level=error"]
        with subprocess.Popen([*command, f"--web.listen-address={ADDRESS}", "--cluster.listen-address="], cwd=folder) as server:
            try:
                until("Alertmanager is ready", lambda: request(f"{API}/status")[0] == 200)
                # It takes alerts in their order, so all have arrived once the last ones are muted.
                body = [{"labels": labels} for labels in NOTIFIED + MUTED]
                assert request(f"{API}/alerts", body, headers={"Content-Type": "application/json"})[0] == 200
                until("the side effects are muted", lambda: all(labels in muted() for labels in MUTED), 20)
                wrongly = [labels for labels in muted() if labels not in MUTED]
                assert not wrongly, f"these alerts are muted: {wrongly}"
            finally:
                server.kill()
