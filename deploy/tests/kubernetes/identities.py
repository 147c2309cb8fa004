"""A pod locks with a token that the API server has issued, and with no other secret."""

import json
import socket
import ssl
import sys
import textwrap
from pathlib import Path

from admission import create_namespace
from cluster import Cluster
from manual import examples
from rollouts import install
from shell import ROOT, Json, expect, run, until

NODES, ROUTERS = "api.wardlock.svc", "wardlock-router.wardlock.svc"
ACCOUNT = ("--namespace=payments", "create", "token")
PYTHON_CLIENT = """
import wardlock
with wardlock.Client() as client, client.lock("payments/python") as lock:
    print(lock.token)
"""


def lock_as_a_pod(k: Cluster) -> None:
    """Turns access control on under load, with the manual's values and pod."""
    install(k)
    files, env = _enable(k, {})
    expect({file.name for file in files.iterdir()} == {"ca.pem", "token"}, "the pod has no key")
    session = _lock(files, NODES)
    _lock_with_python(env)
    script = examples("In that pod")[0]
    expect('"fencingToken":' in run("/bin/sh", "-ec", script, env=env), "the manual's script takes a lock")

    def acquire(lock: str, *account: str) -> int:
        (files / "token").write_text(k.kubectl(*ACCOUNT, *account))
        return _post(files, NODES, f"locks/{lock}/acquire", session)[0]

    expect(acquire("payments/2", "api", "--audience=wardlock") == 200, "a rotated token keeps the session")
    expect(acquire("search/1", "api", "--audience=wardlock") == 403, "another team's lock is denied")
    expect(acquire("payments/3", "default", "--audience=wardlock") == 403, "another service account is denied")
    expect(acquire("payments/3", "api") == 401, "a token for the API server is rejected")


def lock_through_routers(k: Cluster) -> None:
    k.reset()
    files, env = _enable(
        k, {"logFormat": "json", "routers": {"replicas": 1}, "redis": {"enabled": True}, "etcd": {"enabled": True}}
    )
    token = (files / "token").read_text()
    for host in (ROUTERS, NODES):
        _lock(files, host)
        _lock_with_python(env | {"WARDLOCK_SERVER": f"https://{host.removesuffix('.svc')}:7400"})
        tls = ssl.create_default_context(cafile=files / "ca.pem")
        with tls.wrap_socket(socket.create_connection((host, 6379), 30), server_hostname=host) as redis:
            redis.sendall(f"AUTH {token}\r\nSET payments/redis/{host} me NX PX 9000\r\n".encode())
            expect(redis.makefile("rb").read(10) == b"+OK\r\n" * 2, f"a Redis client locks at {host}")
        etcd = (f"--endpoints=https://{host}:2379", f"--cacert={files}/ca.pem", f"--user=pod:{token}")
        run("etcdctl", *etcd, "--dial-timeout=30s", "--command-timeout=30s", "lock", "payments/etcd", "true")

    [router] = (pod for _, pod in k.kubelet.containers() if pod.startswith("wardlock-router-"))
    bundle = k.exec(router, "wardlock", "support-bundle", "-")
    expect(
        '"findings"' in bundle and "wardlock_leader_changes_total" in bundle,
        "a router's bundle has findings and metrics",
    )
    for job in ("certs", "access"):
        expect_json(k.job_logs(f"wardlock-{job}"))

    before = k.wardlock("access", "status")
    k.run_cron_job("wardlock-access")
    expect(k.wardlock("access", "status") == before, "a run without news changes nothing")

    # To the cluster, this looks as if the API server had got a new key.
    policy = json.loads(k.wardlock("access", "show", "--output=json"))
    keys = json.loads(policy["keySets"]["k8s.json"])
    keys["keys"][0]["kid"] = "retired"
    (k.dir / "k8s.json").write_text(json.dumps(keys))
    (k.dir / "stale.toml").write_text(policy["rules"])
    k.wardlock("access", "apply", k.dir / "stale.toml", "--yes")
    until("the token's key is unknown", lambda: _post(files, NODES, "sessions", {"clientId": "pod"})[0] == 401)
    k.run_cron_job("wardlock-access")
    _open_session(files, NODES)


def expect_json(log: str) -> None:
    expect(log and all(line.startswith("{") and json.loads(line) for line in log.splitlines()), f"JSON lines: {log}")


def _enable(k: Cluster, values: Json) -> tuple[Path, dict[str, str]]:
    """Returns the directory that the manual's pod has mounted, and its environment with that directory's path."""
    create_namespace(k, "payments")
    k.kubelet.api.call("POST", "/api/v1/namespaces/payments/serviceaccounts", {"metadata": {"name": "api"}})
    (k.dir / "access.yaml").write_text(examples("values.yaml\naccess")[0])
    # The steps start the CronJob themselves.
    never = {"access": {"schedule": "0 0 29 2 *"}}
    k.upgrade(values | never, f"--values={k.dir}/access.yaml", "--wait", "--wait-for-jobs")
    spec = textwrap.indent(examples("The spec of a pod")[0] + "restartPolicy: Never", "  ")
    manifest = f"apiVersion: v1\nkind: Pod\nmetadata: {{generateName: api-, namespace: payments}}\nspec:\n{spec}"
    # The harness has no image with an HTTP client, so the pod stays unscheduled, and the step uses its files.
    pod = json.loads(k.kubectl("create", "--filename=-", "--output=json", stdin=manifest + "\n  schedulerName: none"))
    files, [container] = k.kubelet.inputs.volume(pod, pod["spec"]["volumes"][0]), pod["spec"]["containers"]
    mount, env = container["volumeMounts"][0]["mountPath"], k.kubelet.inputs.environment(pod, container)
    return files, {name: value.replace(mount, str(files)) for name, value in env.items()}


def _lock_with_python(env: dict[str, str]) -> None:
    env = env | {"PYTHONPATH": str(ROOT / "router/clients/python/src")}
    expect(int(run(sys.executable, "-Bc", PYTHON_CLIENT, env=env)) > 0, "the Python client gets a fencing token")


def _open_session(files: Path, host: str) -> Json:
    body = {"clientId": "pod", "ttl": 300}
    return {"sessionId": until("a session opens", lambda: _post(files, host, "sessions", body)[1].get("sessionId"))}


def _lock(files: Path, host: str) -> Json:
    session = _open_session(files, host)
    _, grant = _post(files, host, f"locks/payments/{host}/acquire", session)
    expect(grant.get("fencingToken"), f"the token takes a lock at {host}: {grant}")
    return session


def _post(files: Path, host: str, path: str, body: Json) -> tuple[int, Json]:
    options = ("--cacert", files / "ca.pem", "--oauth2-bearer", (files / "token").read_text().strip())
    answer = run(
        "curl", "-sS", "-w%{http_code}", *options, "-d", json.dumps(body), f"https://{host}:7400/api/v1/{path}"
    )
    return int(answer[-3:]), json.loads(answer[:-3])
