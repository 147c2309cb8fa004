"""Clusters with IPv6 only, and with both address families."""

import os

import identities
import rollouts
from cluster import NAMESPACE, Cluster
from network import FAMILIES
from shell import ROOT, expect, run, until

# Only the first is the default of a Service, and the address at which the kubelet probes.
CLUSTERS = ("IPv6", "IPv4,IPv6", "IPv6,IPv4")


def run_on_ipv6(k: Cluster) -> None:
    """Each cluster is a test run of its own, because a control plane keeps its address families."""
    k.reset()
    for families in CLUSTERS:
        steps = [serve_each_family.__name__]
        if families == "IPv6":
            steps.append(identities.lock_through_routers.__name__)
        env = os.environ | {"KUBERNETES_IP_FAMILIES": families}
        for line in run(ROOT / "deploy/tests/kubernetes/run", k.binary, *steps, env=env).splitlines():
            print(f"   {families}: {line}")


def serve_each_family(k: Cluster) -> None:
    """Starts with the default values. Then the Services get all of the cluster's families, under load."""
    rollouts.install(k)
    k.upgrade({"service": {"ipFamilyPolicy": "PreferDualStack"}, "routers": {"replicas": 1}}, "--wait")
    k.settle()
    with rollouts.replacing_all(k):
        k.kubectl("rollout", "restart", "statefulset/wardlock")

    certs = k.secret("wardlock-certs")
    tls = ("--cacert", certs / "ca.pem", "--cert", certs / "client.pem", "--key", certs / "client.key")
    for service in ("api", "wardlock-router"):
        url = f"https://{service}.{NAMESPACE}:7400/api/v1/locks/held/quic"
        for family in FAMILIES:
            curl = ("curl", "-fsS", f"--{family.lower()}", *tls, url)
            until(f"{service} answers over {family}", lambda: "fencingToken" in run(*curl), 30)

    addresses = [each["ip"] for each in k.nodes()["wardlock-1"]["status"]["podIPs"]]
    for family, address in zip(FAMILIES, addresses, strict=True):
        host = f"[{address}]" if family == "IPv6" else address
        k.wardlock("lock", "run", f"--server={host}:7401", family, "--", "/bin/true")
        expect("wardlock_" in run("curl", "-fsS", f"http://{host}:7409/metrics"), f"there are metrics over {family}")
    until("`doctor` finds nothing", lambda: k.exec("wardlock-1", "wardlock", "doctor"))
