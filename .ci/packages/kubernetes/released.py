"""Upgrades from the manifest and the binary of 0.2.0, and back."""

from pathlib import Path
from tempfile import mkdtemp

from cluster import Cluster
from rollouts import down, replacing_all
from shell import ROOT, Failure, expect, run

COMMIT = "fddb2de"


def upgrade_with_helm(k: Cluster) -> None:
    certs, flags = _install(k), ("--take-ownership", "--force-conflicts")
    k.kubectl("apply", "--server-side", "--field-manager=helm", "--force-conflicts", "--filename=-", stdin=_manifest())
    expect("another tag" in k.upgrade({"image": {"tag": "released"}}, *flags, fails=True), "the old image is refused")
    with down(k, "wardlock-1"):
        expect("only 2 of 3" in k.upgrade({}, *flags, fails=True), "the chart refuses while a pod is down")
    k.settle()
    with replacing_all(k):
        k.upgrade({}, *flags)
    volumes = [volume["name"] for volume in k.nodes()["wardlock-1"]["spec"]["volumes"]]
    expect("certs" not in volumes, "Helm has removed the old volume with all keys")
    k.kubectl(
        "create", "secret", "generic", "wardlock-ca", f"--from-file={certs}/ca.pem", f"--from-file={certs}/ca.key"
    )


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
    return manifest.replace("image: wardlock:0.2.0", "image: wardlock:released")


def _install(k: Cluster) -> Path:
    """Follows the manual of 0.2.0, and returns the directory of the certificates."""
    if not k.released:
        raise Failure('this step needs --old "$(.ci/lib/released 0.2.0)"')
    k.reset()
    certs = Path(mkdtemp(dir=k.dir))
    run(k.released, "certs", "--dir", certs, "--client", *(f"--node={node}=api.wardlock.svc" for node in (1, 2, 3)))
    files = (f"--from-file={file}" for file in certs.iterdir() if file.name != "ca.key")
    k.kubectl("create", "secret", "generic", "wardlock-certs", *files)
    k.kubectl("apply", "--filename=-", stdin=_manifest())
    k.settle()
    expect("--safe-stop" not in k.exec("wardlock-1", "wardlock", "node", "--help"), "the pods run the old binary")
    k.start_load({})
    return certs
