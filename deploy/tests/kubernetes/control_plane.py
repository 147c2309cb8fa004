"""Starts etcd, the API server, the controller manager and the scheduler, and calls the API."""

import json
import os
import secrets
import ssl
from http.client import HTTPResponse, HTTPSConnection

from network import HOST, SERVICE_RANGES, URL_HOST
from shell import SCRATCH, Failure, Json, background, run, start, until

NAME = "kubernetes.default.svc"
# Without the node lifecycle controller, the machines need no heartbeats.
CONTROLLERS = (
    "statefulset,deployment,replicaset,job,cronjob,ttl-after-finished,disruption,garbagecollector,endpointslice,"
    "namespace,serviceaccount,root-ca-cert-publisher,persistentvolume-binder,pvc-protection"
)


class ControlPlane:
    def __init__(self) -> None:
        ca, ca_key, cert, key = (SCRATCH / name for name in ("ca.crt", "ca.key", "api.crt", "api.key"))
        issue = ("openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048")
        run(*issue, "-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign", "-out", ca, "-keyout", ca_key)
        names = f"subjectAltName=IP:{HOST},DNS:{NAME},DNS:{NAME}.cluster.local"
        leaf = ("-subj", "/CN=api", "-addext", names, "-addext", "basicConstraints=CA:FALSE")
        run(*issue, *leaf, "-CA", ca, "-CAkey", ca_key, "-out", cert, "-keyout", key)
        self._tls = ssl.create_default_context(cafile=ca)
        self._token = secrets.token_hex()
        (SCRATCH / "tokens").write_text(f"{self._token},admin,admin,system:masters\n")
        cluster = {"server": f"https://{URL_HOST}", "certificate-authority": str(ca)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": "wardlock"}}],
            "current-context": "test",
        }
        kubeconfig = SCRATCH / "kubeconfig"
        kubeconfig.write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(kubeconfig), HOME=str(SCRATCH))

        start("etcd", "etcd", f"--data-dir={SCRATCH}/etcd")
        start(
            "kube-apiserver",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={HOST}",
            "--secure-port=443",
            f"--tls-cert-file={cert}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={SCRATCH}/tokens",
            "--authorization-mode=RBAC",
            f"--service-account-issuer=https://{NAME}.cluster.local",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-cluster-ip-range={','.join(SERVICE_RANGES)}",
            "--disable-admission-plugins=TaintNodesByCondition",
        )
        until("the API server is ready", lambda: self._send("GET", "/readyz").status == 200, 300)
        shared = (f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0")
        own = (f"--controllers={CONTROLLERS}", f"--root-ca-file={ca}", "--pvclaimbinder-sync-period=1s")
        start("kube-controller-manager", "kube-controller-manager", *shared, *own)
        start("kube-scheduler", "kube-scheduler", *shared)

    def call(self, method: str, path: str, body: Json) -> Json | None:
        """Returns None if the object is gone, or another one has its name."""
        with self._send(method, path, body) as response:
            answer: Json = json.load(response)
        if response.status in (404, 409) or response.status == 422 and "metadata.uid" in answer["message"]:
            return None
        if response.status >= 300:
            raise Failure(f"{method} {path}: {answer}")
        return answer

    def watch(self, path: str) -> dict[tuple[str, str], Json]:
        """Returns the objects by namespace and name. A thread keeps them current, so iterate over a copy."""
        objects: dict[tuple[str, str], Json] = {}

        def follow() -> None:
            for line in self._send("GET", f"{path}?watch=1&resourceVersion=0&timeoutSeconds=86400"):
                event = json.loads(line)
                metadata = event["object"]["metadata"]
                key = metadata["namespace"], metadata["name"]
                if event["type"] == "DELETED":
                    del objects[key]
                else:
                    objects[key] = event["object"]
            raise Failure(f"the watch of {path} has ended")

        background(follow)
        return objects

    def _send(self, method: str, path: str, body: Json | None = None) -> HTTPResponse:
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind, "Connection": "close"}
        connection = HTTPSConnection(URL_HOST, context=self._tls)
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        return connection.getresponse()
