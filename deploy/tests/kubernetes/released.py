"""Upgrades from the chart of an earlier release and the manifest of 0.2.0, each with its binary, and back."""

from pathlib import Path
from tempfile import mkdtemp

from cluster import CHART, Cluster
from rollouts import down, keeping_all, replacing_all
from shell import ROOT, expect, run

COMMIT = "fddb2de"
CHART_COMMITS = {"0.3.0": "6707d92", "0.4.0": "9bc0ce0", "0.5.0": "dffd01d"}


def upgrade_the_chart(k: Cluster) -> None:
    """Upgrades the chart and the image, rolls both back, and upgrades one after the other."""
    versions = k.released.keys() & CHART_COMMITS.keys()
    expect(len(versions) == 1, 'this step has --old "$(.ci/lib/released)"')
    version = versions.pop()
    k.reset()
    run("git", "archive", f"--output={k.dir}/released.tar", CHART_COMMITS[version], "deploy")
    run("tar", "-xf", k.dir / "released.tar", "-C", k.dir)
    k.upgrade({"image": {"tag": f"{version}-released"}}, chart=k.dir / "deploy/helm/wardlock")
    k.settle()
    k.start_load({})
    expect("cannot be renamed" in k.upgrade({"settings": {"cluster": "a"}}, fails=True), "the cluster keeps its name")
    upgrade = ("upgrade", "wardlock", str(CHART))
    fresh = (*upgrade, "--reset-values")
    reused = (*upgrade, "--reuse-values")
    for command in (fresh, ("rollback", "wardlock"), reused, fresh):
        # With the same image, the chart renders the pods of 0.4.0 and later unchanged.
        with keeping_all(k) if command == reused and version != "0.3.0" else replacing_all(k):
            k.helm(*command)
        is_old = version in k.exec("wardlock-1", "wardlock", "--version")
        expect(is_old == (command != fresh), f"the pods have the right binary after {command}")


def upgrade_with_helm(k: Cluster) -> None:
    certs, flags = _install(k), ("--take-ownership", "--force-conflicts")
    k.kubectl("apply", "--server-side", "--field-manager=helm", "--force-conflicts", "--filename=-", stdin=_manifest())
    expect(
        "another tag" in k.upgrade({"image": {"tag": "0.2.0-released"}}, *flags, fails=True), "the old image is refused"
    )
    with down(k, "wardlock-1"):
        expect("only 2 of 3" in k.upgrade({}, *flags, fails=True), "the chart refuses while a pod is down")
    k.settle()
    with replacing_all(k):
        k.upgrade({}, *flags)
    volumes = [volume["name"] for volume in k.nodes()["wardlock-1"]["spec"]["volumes"]]
    expect("certs" not in volumes, "Helm has removed the old volume with all keys")
    files = (f"--from-file={certs}/ca.{kind}" for kind in ("pem", "key"))
    k.kubectl("create", "secret", "generic", "wardlock-ca", *files)
    expect("wrote node-1.pem" in k.run_cron_job("wardlock-certs"), "with the CA, the job adds the chart's host names")
    k.reset()


def upgrade_with_kubectl_and_roll_back(k: Cluster) -> None:
    manifest = ROOT / "deploy/kubernetes/wardlock.yml"
    _install(k)
    with replacing_all(k):
        k.kubectl("apply", "--filename", manifest)
    with replacing_all(k):
        k.kubectl("replace", "--filename=-", stdin=_manifest())
        for pod in k.nodes():
            k.kubectl("delete", "pod", pod)
    k.stop_load()
    k.kubectl("delete", "--filename", manifest)


def _manifest() -> str:
    manifest = run("git", "show", f"{COMMIT}:deploy/kubernetes/wardlock.yml")
    return manifest.replace("image: wardlock:0.2.0", "image: wardlock:0.2.0-released")


def _install(k: Cluster) -> Path:
    """Follows the manual of 0.2.0, and returns the directory of the certificates."""
    expect("0.2.0" in k.released, 'this step has --oldest "$(.ci/lib/released 0.2.0)"')
    k.reset()
    certs = Path(mkdtemp(dir=k.dir))
    run(
        k.released["0.2.0"],
        "certs",
        "--dir",
        certs,
        "--client",
        *(f"--node={node}=api.wardlock.svc" for node in (1, 2, 3)),
    )
    files = (f"--from-file={file}" for file in certs.iterdir() if file.name != "ca.key")
    k.kubectl("create", "secret", "generic", "wardlock-certs", *files)
    k.kubectl("apply", "--filename=-", stdin=_manifest())
    k.settle()
    expect("--safe-stop" not in k.exec("wardlock-1", "wardlock", "node", "--help"), "the pods run the old binary")
    k.start_load({})
    return certs
