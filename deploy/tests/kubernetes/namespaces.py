"""A release in another namespace leaves this one alone."""

import json
import signal
from functools import partial

from admission import create_namespace
from cluster import NAMESPACE, Cluster
from rollouts import install, uids
from shell import SCRATCH, Json, expect, run, until

COPY = "drill"
IN_COPY = f"--namespace={COPY}"
KINDS = "secrets,configmaps,serviceaccounts,roles,rolebindings,services,statefulsets,deployments,cronjobs"


def copy_the_namespace(k: Cluster) -> None:
    """Copies the volumes and the objects unchanged, as Velero does, and then makes a separate cluster of them."""
    install(k)
    backup = {"enabled": True, "claimName": "data-wardlock-1", "schedule": "0 0 29 2 *"}
    k.upgrade({"routers": {"replicas": 1}, "backup": backup})
    k.settle()
    k.wardlock("config", "set", "place", "original")
    create_namespace(k, COPY)
    for pod in k.nodes():
        _copy_volume(k, pod)
    for each in json.loads(k.kubectl("get", KINDS, "--output=json"))["items"]:
        if each["metadata"]["name"] not in ("default", "kube-root-ca.crt"):
            _copy(k, each)
    for job in ("certs", "backup"):
        k.kubectl("create", "job", job, f"--from=cronjob/wardlock-{job}", IN_COPY)
    for name in ("wardlock", "wardlock-router", "wardlock-certs", "wardlock-backup"):
        until(f"the copy of {name} refuses", partial(_logs, k, name, "was made for the namespace wardlock"))
    k.kubectl("delete", "pod", "wardlock-3")
    k.settle()

    pods = uids(k)
    k.helm("uninstall", "wardlock", IN_COPY)
    k.kubectl("delete", "--all", "jobs,pods", IN_COPY)
    k.kubectl("delete", "configmap", "wardlock", IN_COPY)
    k.upgrade({}, IN_COPY)
    until("a new release refuses the volumes", partial(_logs, k, "wardlock", "volume is from the namespace wardlock"))
    k.helm("uninstall", "wardlock", IN_COPY)
    k.kubectl("delete", "--all", "pods,secrets", IN_COPY)

    recover = {"enabled": True, "from": [3, 1, 2], "confirm": True, "wait": "0s"}
    k.upgrade({"recover": recover}, IN_COPY, "--wait", "--wait-for-jobs")
    k.upgrade({}, IN_COPY, "--wait")
    config = partial(k.exec, "wardlock-3", "wardlock", "config", namespace=COPY)
    expect(config("get", "place").strip() == "original", "the copy has the data")
    config("set", "place", "copy")
    expect(k.wardlock("config", "get", "place").strip() == "original", "a write to the copy stays there")
    # The empty namespace lingers for minutes.
    k.kubectl("delete", "namespace", COPY, "--wait=false")
    until("the copy stops", lambda: all(namespace != COPY for namespace, _ in k.kubelet.containers()))
    k.upgrade({})
    k.settle()
    expect(uids(k) == pods, "the original keeps its pods")


def publish_two_cas(k: Cluster) -> None:
    k.reset()
    create_namespace(k, "clients")
    values = {"access": {"enabled": True, "publishCA": ["clients"], "schedule": "0 0 29 2 *"}}
    for namespace in (NAMESPACE, "staging"):
        k.upgrade(values, f"--namespace={namespace}", "--create-namespace", "--wait", "--wait-for-jobs")

    def has_our_ca(name: str) -> bool:
        published = k.kubectl("get", "configmap", name, "--namespace=clients", r"--output=jsonpath={.data.ca\.pem}")
        return published == (k.secret("wardlock-ca") / "ca.pem").read_text()

    expect(has_our_ca("wardlock-ca") and has_our_ca("wardlock-ca.wardlock"), "the first release keeps its ConfigMaps")
    expect(not has_our_ca("wardlock-ca.staging"), "the second has its own")
    k.helm("uninstall", "wardlock", "--namespace=staging")
    k.reset()
    k.upgrade(values, "--wait", "--wait-for-jobs")
    expect(has_our_ca("wardlock-ca"), "the first release replaces its own CA")


def _logs(k: Cluster, name: str, words: str) -> bool:
    return words in k.job_logs(name, COPY)


def _copy_volume(k: Cluster, pod: str) -> None:
    claim = k.get("pvc", f"data-{pod}")
    del claim["spec"]["volumeName"], claim["metadata"]["annotations"]
    volumes = [SCRATCH / "volumes" / each["metadata"]["uid"] for each in (claim, _copy(k, claim))]
    # A snapshot has all files as of one moment.
    process = k.kubelet.containers()[NAMESPACE, pod].process
    process.send_signal(signal.SIGSTOP)
    run("cp", "--archive", *volumes)
    process.send_signal(signal.SIGCONT)


def _copy(k: Cluster, original: Json) -> Json:
    metadata = {key: value for key, value in original["metadata"].items() if key in ("name", "labels", "annotations")}
    if original["kind"] == "Service" and original["spec"]["clusterIP"] != "None":
        del original["spec"]["clusterIP"], original["spec"]["clusterIPs"]
    copy = json.dumps(original | {"metadata": metadata})
    return dict(json.loads(k.kubectl("create", IN_COPY, "--filename=-", "--output=json", stdin=copy)))
