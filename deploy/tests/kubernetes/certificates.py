"""The three sources of certificates."""

import base64
import json
import socket
import ssl
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

from admission import define_custom_kinds
from cluster import NAMESPACE, Cluster
from rollouts import install
from shell import Json, expect, run, until

NODES = (1, 2, 3)


def keep_keys_apart(k: Cluster) -> None:
    install(k)
    certs = k.secret("wardlock-certs")
    _expect_own_keys(k, {holder.stem: holder.read_bytes() for holder in certs.glob("*.key")})
    job = "--as=system:serviceaccount:wardlock:wardlock-certs"
    expect("forbidden" in k.kubectl("create", "secret", "generic", "a", job, fails=True), "the job's role is narrow")


def renew_and_rotate(k: Cluster) -> None:
    """Adds a host name and replaces the CA, as the manual says, without a restart."""
    k.stop_load()
    install(k)
    containers = [k.kubelet.containers()[NAMESPACE, f"wardlock-{node}"] for node in NODES]
    expect("up to date" in k.run_cron_job("wardlock-certs"), "the job leaves valid certificates alone")
    expect("new CA" in k.upgrade({"certificates": {"source": "cert-manager"}}, fails=True), "the source stays")
    k.upgrade({"certificates": {"hosts": ["locks.example.net"]}})
    old, new = k.secret("wardlock-ca"), _issue(k)
    _expect_to_serve(old / "ca.pem", "locks.example.net")

    # The load has a copy of its certificates, which nothing renews.
    expect(k.load and k.load.check(), "the load holds its locks")
    k.stop_load()
    for trusted, signer in [((old, new), old), ((old, new), new), ((new,), new)]:
        authorities = b"".join((each / "ca.pem").read_bytes() for each in trusted)
        _put_secret(k, "wardlock-ca", {"ca.pem": authorities, "ca.key": (signer / "ca.key").read_bytes()})
        k.run_cron_job("wardlock-certs")
        until("the pods have the CAs", partial(_all_trust, k, authorities))
        _expect_to_serve(signer / "ca.pem", "locks.example.net")
        k.settle()
    expect(all(container.is_running for container in containers), "no node has restarted")


def use_cert_manager(k: Cluster) -> None:
    k.reset()
    define_custom_kinds(k)
    ca = _issue(k)
    for host in ("first.example.net", "renewed.example.net"):
        k.upgrade({"certificates": {"source": "cert-manager", "hosts": [host]}})
        specs = [each["spec"] for each in json.loads(k.kubectl("get", "certificates", "--output=json"))["items"]]
        keys = {
            spec["secretName"].removeprefix("wardlock-"): _certify(k, ca, spec) for spec in specs if "dnsNames" in spec
        }
        _expect_to_serve(ca / "ca.pem", host)
        k.settle()
    until("the pods have the new client key", lambda: _expect_own_keys(k, keys))


def use_own_secret(k: Cluster) -> None:
    k.reset()
    files = {file.name: file.read_bytes() for file in _issue(k).iterdir() if file.name != "ca.key"}
    _put_secret(k, "own", files)
    values = {"certificates": {"source": "secret", "secretName": "own"}}
    expect("has no node-4.pem" in k.upgrade(values | {"nodes": 5}, fails=True), "a missing certificate is named")
    notes = k.upgrade(values)
    k.settle()
    _expect_own_keys(k, {name.removesuffix(".key"): content for name, content in files.items()})
    pod, _, *command = notes.split(" exec ")[1].splitlines()[0].split()
    k.exec(pod, *command)
    expect("demo" in k.exec(pod, "wardlock", "lock", "ls"), "the notes' command takes a lock")


def _root(k: Cluster, node: int) -> Path:
    return Path(f"/proc/{k.kubelet.containers()[NAMESPACE, f'wardlock-{node}'].process.pid}/root")


def _all_trust(k: Cluster, authorities: bytes) -> bool:
    return all((_root(k, node) / "certs/ca.pem").read_bytes() == authorities for node in NODES)


def _expect_own_keys(k: Cluster, keys: dict[str, bytes]) -> bool:
    for node in NODES:
        places = (place for place in _root(k, node).iterdir() if place.name not in ("proc", "dev", "usr", "var"))
        found = run("grep", "-rl", "PRIVATE KEY", *places).split()
        own = {keys[f"node-{node}"], keys["client"]}
        expect({Path(file).read_bytes() for file in found} == own, f"node {node} reads no other node's key: {found}")
        expect(not (_root(k, node) / "var/run/secrets").exists(), "it has no token for the API server")
    return True


def _expect_to_serve(ca: Path, host: str) -> None:
    def serves(node: int) -> bool:
        connection = socket.create_connection((f"wardlock-{node}.nodes.wardlock.svc", 7400), 10)
        with ssl.create_default_context(cafile=ca).wrap_socket(connection, server_hostname=host):
            return True

    until(f"all nodes have a certificate for {host}", lambda: all(map(serves, NODES)))


def _issue(k: Cluster) -> Path:
    certs = Path(mkdtemp(dir=k.dir))
    run(k.binary, "certs", "--dir", certs, "--client", *(f"--node={node}=api.wardlock.svc" for node in NODES))
    return certs


def _certify(k: Cluster, ca: Path, spec: Json) -> bytes:
    """Does what cert-manager does for a Certificate, and returns the key."""
    key = ca / spec["secretName"]
    if not key.exists() or spec["privateKey"]["rotationPolicy"] == "Always":
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", key)
    extensions = (
        "basicConstraints=CA:FALSE",
        "subjectAltName=" + ",".join(f"DNS:{name}" for name in spec["dnsNames"]),
        "extendedKeyUsage=" + ",".join(use.replace(" auth", "Auth") for use in spec["usages"] if "auth" in use),
    )
    options = (f"-key={key}", f"-subj=/CN={spec['commonName']}", f"-CA={ca}/ca.pem", f"-CAkey={ca}/ca.key")
    certificate = run("openssl", "req", "-x509", *options, *(f"-addext={each}" for each in extensions))
    files = {"ca.crt": (ca / "ca.pem").read_bytes(), "tls.crt": certificate.encode(), "tls.key": key.read_bytes()}
    _put_secret(k, spec["secretName"], files)
    return bytes(files["tls.key"])


def _put_secret(k: Cluster, name: str, files: dict[str, bytes]) -> None:
    data = {file: base64.b64encode(content).decode() for file, content in files.items()}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}
    k.kubectl("apply", "--filename=-", stdin=json.dumps(secret))
