"""The usual commands, under a load that holds locks. Each step starts and ends with three healthy nodes."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager

from cluster import CHART, NAMESPACE, Cluster
from shell import expect, until


def install(k: Cluster) -> None:
    """Installs the chart and starts the load, unless an earlier step has done so."""
    if not k.load:
        k.reset()
        k.upgrade({})
        k.settle()
        k.start_load({})


def restart(k: Cluster) -> None:
    """DNS keeps the old address of each pod for a while, as the cache of CoreDNS does."""
    install(k)
    k.kubelet.dns_ttl = 30
    with replacing_all(k):
        k.kubectl("rollout", "restart", "statefulset/wardlock")
        k.kubectl("rollout", "status", "statefulset/wardlock", "--timeout=5m")
    k.kubelet.dns_ttl = 0


def restart_with_a_pod_down(k: Cluster) -> None:
    install(k)
    with replacing_all(k), down(k, "wardlock-1"):
        expect("disruption budget" in evict(k, "wardlock-2", fails=True), "the budget refuses a second disruption")
        k.kubectl("rollout", "restart", "statefulset/wardlock")
        expect_to_wait(k, "wardlock-3")
        evict(k, "wardlock-1")


def upgrade_with_a_lost_volume(k: Cluster) -> None:
    install(k)
    with replacing_all(k), down(k, "wardlock-1"):
        k.upgrade({"settings": {"max_session_ttl_s": "10m"}})
        expect_to_wait(k, "wardlock-3")
        # Longer than a node waits when that protects nothing.
        time.sleep(20)
        replace_volume(k, "wardlock-1")
    expect("this node joins it" in k.logs("wardlock-1"), "node 1 has started with an empty volume")


def roll_back_a_bad_upgrade(k: Cluster) -> None:
    install(k)
    before = uids(k)
    k.upgrade({"extraEnv": [{"name": "WARDLOCK_HEARTBEAT_MS", "value": "0"}], "skipCheck": True})
    until("the new pod fails", lambda: "heartbeat_ms" in k.logs("wardlock-3"))
    k.helm("rollback", "wardlock")
    k.settle()
    expect(len(before & uids(k)) == 2, "the other pods are left alone")


def drain(k: Cluster) -> None:
    """Drains the machines of two nodes at once, while a rollout takes the third."""
    install(k)
    machines = [k.nodes()[pod]["spec"]["nodeName"] for pod in ("wardlock-1", "wardlock-2")]
    with replacing_all(k):
        k.kubectl("cordon", *machines)
        evict(k, "wardlock-1")
        k.kubectl("rollout", "restart", "statefulset/wardlock")
        k.kubectl("drain", *machines, "--timeout=5m")
    expect(all(pod["spec"]["nodeName"] not in machines for pod in k.nodes().values()), "the machines are empty")
    k.kubectl("uncordon", *machines)


def scale(k: Cluster) -> None:
    install(k)
    for command in (("upgrade", "wardlock", str(CHART), "--set=nodes=5"), ("rollback", "wardlock")):
        k.helm(*command)
        k.settle()
        members = json.loads(k.wardlock("cluster", "nodes", "--output=json"))["nodes"]
        expect(all(member["replicas"] > 1 for member in members), f"each node has a shard: {members}")


def scale_with_faults(k: Cluster) -> None:
    """After `scale`, nodes 4 and 5 come back with removed numbers and outdated volumes."""
    install(k)
    with down(k, "wardlock-2"):
        k.upgrade({"nodes": 5})
        until("the new nodes join", lambda: "4 of 5 are reachable" in k.wardlock("cluster", "show"))
    k.settle()
    with down(k, "wardlock-1"):
        k.upgrade({"nodes": 3})
        until("a node waits for node 1", lambda: "is waiting to stop" in k.wardlock("doctor", "-ojson", fails=True))
        time.sleep(20)
        replace_volume(k, "wardlock-1")
    k.settle()


def sync(k: Cluster) -> None:
    """Applies rendered manifests, as Argo CD does. They shrink a cluster that has five replicas of each shard."""

    def apply(nodes: int) -> None:
        manifest = k.helm("template", "wardlock", CHART, f"--set=nodes={nodes}")
        # Under Helm's name, so that later steps can go on with Helm.
        k.kubectl("apply", "--server-side", "--field-manager=helm", "--filename=-", stdin=manifest)
        k.settle()

    install(k)
    apply(5)
    with keeping_all(k):
        apply(5)
    k.wardlock("cluster", "replicas", "5")
    apply(3)
    # Argo CD would prune these.
    k.kubectl("delete", "clusterrole,clusterrolebinding", "wardlock-zone.wardlock")


def stop_and_start(k: Cluster) -> None:
    install(k)
    tokens = k.stop_load()
    k.kubectl("scale", "statefulset/wardlock", "--replicas=0")
    until("all nodes stop, long before their grace period ends", lambda: not k.nodes())
    k.kubectl("scale", "statefulset/wardlock", "--replicas=3")
    k.settle()
    k.start_load(tokens)


@contextmanager
def replacing_all(k: Cluster) -> Iterator[None]:
    before = uids(k)
    yield
    k.settle()
    expect(not before & uids(k), "every pod is replaced")


@contextmanager
def keeping_all(k: Cluster) -> Iterator[None]:
    before = uids(k)
    yield
    k.settle()
    expect(uids(k) == before, "no pod is replaced")


@contextmanager
def down(k: Cluster, pod: str) -> Iterator[None]:
    k.kubelet.broken.add(pod)
    until("the budget is used up", lambda: k.get("pdb", "wardlock")["status"]["disruptionsAllowed"] == 0)
    yield
    k.kubelet.broken.remove(pod)


def uids(k: Cluster) -> set[str]:
    return {pod["metadata"]["uid"] for pod in k.nodes().values()}


def evict(k: Cluster, pod: str, fails: bool = False) -> str:
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    path = f"/api/v1/namespaces/{NAMESPACE}/pods/{pod}/eviction"
    return k.kubectl("create", f"--raw={path}", "--filename=-", stdin=eviction, fails=fails)


def expect_to_wait(k: Cluster, pod: str) -> None:
    until(f"{pod} waits to stop", lambda: "waiting to stop" in k.logs(pod))
    expect("stop-delayed" in k.exec(pod, "wardlock", "doctor", "--output=json", fails=True), "`doctor` says so")


def replace_volume(k: Cluster, pod: str) -> None:
    k.kubectl("delete", f"pvc/data-{pod}", f"pod/{pod}", "--timeout=2m")
