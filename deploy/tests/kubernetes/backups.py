"""Backs up to a volume, and restores from it after mistakes that the chart must catch."""

import json

from cluster import CHART, NAMESPACE, Cluster
from identities import expect_json
from shell import SCRATCH, expect, until


def restore_from_a_claim(k: Cluster) -> None:
    k.reset()
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"metadata": {"name": "backups"}, "spec": spec}
    k.kubelet.api.call("POST", f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims", claim)
    # The step starts the CronJob itself.
    values = {
        "logFormat": "json",
        "backup": {"enabled": True, "claimName": "backups", "keep": 1, "schedule": "0 0 29 2 *"},
    }
    k.upgrade(values)
    k.settle()
    for value in ("old", "new"):
        k.wardlock("config", "set", "greeting", value)
        expect_json(k.run_cron_job("wardlock-backup"))
    files = [file.name for file in (SCRATCH / "volumes" / k.get("pvc", "backups")["metadata"]["uid"]).iterdir()]
    expect(len(files) == 1, f"one backup is kept: {files}")

    restore = {"enabled": True, "stoppedAt": "now", "file": files[0], "args": ["--wait=0"]}
    expect("uninstall the old" in k.upgrade(values | {"restore": restore}, fails=True), "a running cluster stays")
    k.helm("uninstall", "wardlock")
    k.kubectl("delete", "pvc", "--selector=app.kubernetes.io/name=wardlock")
    k.upgrade(values | {"restore": restore | {"file": "misspelled"}})
    expect("an empty cluster" in k.upgrade(values, fails=True), "no node starts after a failed restore")
    expect_json(until("the job fails", lambda: k.job_logs("wardlock-restore")))
    k.helm("uninstall", "wardlock")
    k.upgrade(values)
    until("node 1 refuses where Helm cannot", lambda: "has not completed" in k.logs("wardlock-1"))
    k.helm("uninstall", "wardlock")
    k.kubectl("delete", "pvc", "--selector=app.kubernetes.io/name=wardlock")
    k.upgrade(values | {"restore": restore}, "--wait", "--wait-for-jobs")
    k.upgrade(values)
    k.settle()
    expect(k.wardlock("config", "get", "greeting").strip() == "new", "the newest value is restored")

    drill = (
        "upgrade",
        "--install",
        "drill",
        str(CHART),
        "--values=-",
        "--set=settings.cluster=wardlock-drill",
        "--wait",
    )
    restore = {"enabled": True, "file": files[0], "args": ["--drill"]}
    k.helm(*drill, "--wait-for-jobs", stdin=json.dumps(values | {"restore": restore}))
    k.helm(*drill, stdin="{}")
    expect("new" in k.exec("drill-wardlock-1", "wardlock", "config", "get", "greeting"), "a drill runs beside it")
    k.helm("uninstall", "drill")
