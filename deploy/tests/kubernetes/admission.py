"""The API server validates and admits every variant of the chart, and the chart refuses mistakes in words."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from cluster import CHART, Cluster
from manual import examples
from released import COMMIT
from rollouts import install
from shell import ROOT, Json, expect, run

# The longest name that the chart accepts.
RELEASE = "a" * 36
CUSTOM_KINDS = {
    "cert-manager.io": ["Certificate", "Issuer"],
    "monitoring.coreos.com": ["PodMonitor", "PrometheusRule"],
}
TOOL = {"image": "rclone/rclone"}
RESTORE = {"enabled": True, "stoppedAt": "now"}
PEERS = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
SSD = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}]}
EXTRAS = {
    "extraEnv": [
        {"name": "EMPTY", "value": ""},
        {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
    ],
    "extraVolumes": [{"name": "extra", "secret": {"secretName": "extra"}}],
    "extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
}
EVERYTHING: Json = {
    **EXTRAS,
    "global": {"imageRegistry": "mirror.example.net", "imagePullSecrets": [{"name": "mirror"}, "pull"]},
    "commonLabels": {"team": "locks", "cost": "1"},
    "commonAnnotations": {"owner": "a: b"},
    "resources": {"requests": {"cpu": 0.5, "memory": "1.5Gi"}, "limits": {"cpu": "2000m", "memory": "2048Mi"}},
    "zones": {"spread": "required", "label": "example.net/rack"},
    "image": {"repository": "registry.example.net:5000/wardlock", "tag": "1", "pullSecrets": ["pull"]},
    "nodes": 11,
    "storage": {"size": "1024Gi", "className": "fast"},
    "spread": "preferred",
    "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": SSD}},
    "priorityClassName": "high",
    "terminationGracePeriodSeconds": 2_000_000,
    "nodeSelector": {"pool": "locks"},
    "tolerations": [{"operator": "Exists"}],
    "podLabels": {"team": "true"},
    "podAnnotations": {"note": "a: b"},
    "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
    "logFormat": "json",
    "settings": {"cluster": "blue", "replace_after_s": 2_000_000, "webhook_targets": ["https://a.example"]},
    "service": {
        "type": "LoadBalancer",
        "annotations": {"internal": "true"},
        "loadBalancerSourceRanges": ["192.0.2.0/24"],
        "ipFamilyPolicy": "PreferDualStack",
    },
    "routers": {"replicas": 2, "args": ["--http-threads=2"], **EXTRAS},
    "redis": {"enabled": True},
    "etcd": {"enabled": True},
    "certificates": {"hosts": ["*.example.net", "192.0.2.1", "2001:db8::1"]},
    "access": {
        "enabled": True,
        "mode": "observe",
        "roles": {'a "b".c': {"serviceAccounts": ["a/*"], "members": ["token:ci"], "rules": ['write lock <ü"\\>/*']}},
        "quotas": {"a": {"prefix": "a/", "bytes": 50_000_000}},
    },
    "monitoring": {"monitors": True, "rules": True, "dashboards": True},
    "networkPolicy": {"enabled": True, "clients": PEERS, "monitoring": PEERS},
    "backup": {"enabled": True, "claimName": "backups", "serviceAccountName": "backups", **EXTRAS},
}
VARIANTS: list[Json] = [
    {},
    # A key without a value in a values file.
    {"settings": None, "podLabels": None, "certificates": {"hosts": None}, "routers": {"replicas": 1, "args": None}},
    {"certificates": {"source": "secret", "secretName": "own"}, "networkPolicy": {"enabled": True}},
    {"certificates": {"source": "cert-manager", "hosts": ["192.0.2.1"]}, "routers": {"replicas": 1}},
    {"certificates": {"source": "cert-manager", "certManager": {"issuerRef": {"kind": "ClusterIssuer", "name": "a"}}}},
    {"restore": RESTORE | {"download": "rclone cat s3:a/b", "identitySecret": "key"}, "backup": {"tool": TOOL}},
    EVERYTHING | {"restore": RESTORE | {"file": "a.backup"}},
    EVERYTHING | {"recover": {"enabled": True, "from": [11, 2], "confirm": True, "wait": "1m"}},
    {"zones": {"avoidLeadership": ["c"]}, "settings": {"max_connection_age": "5m"}, "routers": {"replicas": 1}},
    {"settings": {"heartbeat_ms": "0.5s", "election_min_ms": 1000, "election_max_ms": "1s 500ms"}},
]
ROLE = "access.enabled=true,access.roles.a"
MISTAKES = {
    "replicas=5": "'replicas' not allowed",
    "nodes=2": "minimum: got 2, want 3",
    "nodes=three": "want integer",
    "storage.size=20GB": "such as 20Gi",
    "image.repository=wardlock:1": "into image.tag",
    "image.repository=https://a/b": "without a scheme",
    "image.tag=sha256:abc": "TAG@sha256:DIGEST",
    "routers.resources.requests.memory=512m": "such as 512Mi",
    "settings.replicas=5": "need as many nodes",
    "resources.memory=1Gi": "'memory' not allowed",
    "settings.data_dir=/data": "'data_dir' not allowed",
    "settings.max_session_ttl_s=long": "must be a duration",
    "settings.max_connection_age=long": "must be a duration",
    "zones.source=none,zones.avoidLeadership={c}": "cannot be none",
    "settings.heartbeat_ms=500": "less than settings.election_min_ms",
    "settings.election_min_ms=1s": "less than settings.election_max_ms",
    "settings.election_max_ms=200": "2.5 must be less",
    "settings.max_session_ttl_s=1d1s": "between 1 and 86400",
    "settings.disk_reserve_mib=512": "less than settings.disk_low_mark_mib",
    "settings.webhook_targets={https://a.example/hook}": "without a path",
    "settings.http_origins={a.example}": "http(s)://HOST",
    "settings.cluster=a b": "1 to 64 letters",
    "settings.webhook_ca=/a/ca.pem": "extraVolumeMounts",
    "extraEnv[0].name=WARDLOCK_CLUSTER": "the chart sets",
    "extraVolumes[0].name=data": "is taken",
    "routers.extraVolumeMounts[0].name=a,routers.extraVolumeMounts[0].mountPath=/a": "not in routers.extraVolumes",
    "fullnameOverride=A": "must start with a letter",
    "commonLabels.a=b c": "at most 63",
    "service.loadBalancerSourceRanges={192.0.2.0/24}": "need service.type",
    "recover.enabled=true": "whose volumes are left",
    "recover.enabled=true,recover.from={4}": "no node 4",
    "recover.enabled=true,recover.from={1},recover.confirm=true,recover.wait=soon": "a time such as 10m",
    r"podLabels.app\.kubernetes\.io/name=a": "cannot be changed",
    "certificates.source=certmanager": "must be one of",
    "certificates.hosts={a.example:7400}": "without a scheme or a port",
    "certificates.hosts={node-2.wardlock}": "the identity of a node",
    "certificates.certManager.issuerRef.name=a": "source: cert-manager",
    "certificates.secretName=release-name-wardlock-ca": "holds the CA's key",
    "access.enabled=true,access.publishCA={*}": "one namespace",
    "access.publishCA={a}": "need access.enabled",
    f"{ROLE}.rules={{read cluster}}": "needs serviceAccounts or members",
    f"{ROLE}.rules={{read cluster}},{ROLE}.serviceAccounts={{api}}": "NAMESPACE/NAME",
    f"{ROLE}.rules={{read cluster}},{ROLE}.members={{a/api}}": "go into serviceAccounts",
    f"{ROLE}.rules={{write locks a/*}},{ROLE}.members={{a}}": "VERB KIND NAME",
    "access.enabled=true,access.quotas.a.locks=1": "an identity or a prefix",
    "networkPolicy.enabled=true,monitoring.monitors=true": "blocks its scrapes",
    "backup.enabled=true": "either backup.claimName or backup.upload",
    "backup.enabled=true,backup.upload=a": "needs backup.recipients",
    "backup.recipients={AGE-SECRET-KEY-1}": "must be public keys",
    "backup.tool.image=a,backup.upload=gzip | rclone rcat a:b": "without a shell",
    "backup.tool.image=a,restore.download=aws s3 cp": "must start with rclone",
    "restore.identitySecret=AGE-SECRET-KEY-1": "not its content",
    "backup.schedule=hourly": "five fields",
    "restore.enabled=true,restore.file=a,backup.claimName=a": "when the old cluster stopped",
}


def admit_variants(k: Cluster) -> None:
    define_custom_kinds(k)
    create_namespace(k, "payments")
    recipient = run("age-keygen", "-y", stdin=run("age-keygen")).strip()
    for values in [*map(json.dumps, VARIANTS), *examples("values.yaml")]:
        _admit(k, _render(k, values.replace("age1…", recipient)))


def admit_all_features(k: Cluster) -> None:
    """Checks the packaged chart."""
    define_custom_kinds(k)
    as_root = _render(k, "podSecurityContext: {runAsUser: 0}")
    expect("violate PodSecurity" in _dry_run(k, as_root, fails=True), "the level `restricted` is in force")

    k.helm("package", CHART, "--destination", k.dir)
    [package] = k.dir.glob("wardlock-*.tgz")
    objects = _admit(k, _render(k, json.dumps(EVERYTHING), package))
    _check_files(k, {name: text for each in objects for name, text in each.get("data", {}).items()})
    [rules] = (each["spec"] for each in objects if each["kind"] == "PrometheusRule")
    _check_alerts(k, rules)


def check_manifest(k: Cluster) -> None:
    manifest = (ROOT / "deploy/kubernetes/wardlock.yml").read_text()
    expect(
        run(ROOT / "deploy/kubernetes/generate") == manifest, "wardlock.yml is what deploy/kubernetes/generate prints"
    )
    for name in ("prometheus/alerts.yml", "prometheus/recording.yml", "grafana/dashboards"):
        # The chart has copies, because a link out of it breaks when the chart is copied.
        run("diff", "--recursive", "--no-dereference", ROOT / "deploy" / name, CHART / "files" / Path(name).name)
    version = run(k.binary, "--version").split()[1]
    expect(f'"wardlock:{version}"' in manifest, f"the appVersion in Chart.yaml is {version}")
    released = run("git", "show", f"{COMMIT}:deploy/kubernetes/wardlock.yml")
    k.reset()
    # Without pods, and with the immutable fields that an upgrade must keep.
    objects = (each for each in released.split("\n---\n") if not re.search("^kind: (Cron)?Job$", each, re.MULTILINE))
    without_pods = "\n---\n".join(objects).replace("replicas: 3", "replicas: 0")
    names = k.kubectl("apply", "--filename=-", "--output=name", stdin=without_pods)
    updated = k.kubectl("apply", "--filename=-", "--output=name", "--dry-run=server", stdin=manifest)
    expect(set(names.split()) < set(updated.split()), "the manifest has all objects of the previous release")
    k.kubectl("delete", *names.split())


def refuse_mistakes(k: Cluster) -> None:
    k.helm("lint", "--strict", "--kube-version=1.31.0", CHART)
    for values, words in MISTAKES.items():
        said = k.helm("template", CHART, "--set", values, fails=True)
        expect(words in said, f"{values} is refused with {words!r}: {said}")
        expect("AGE-SECRET" not in said, "no refusal shows a private key")


def change_storage(k: Cluster) -> None:
    install(k)
    k.upgrade({})
    k.settle()
    pods, larger = [pod["metadata"]["uid"] for pod in k.nodes().values()], {"storage": {"size": "50Gi"}}
    expect("Grow the volumes" in k.upgrade(larger, fails=True), "the chart refuses to change the claim template")
    k.kubectl("delete", "statefulset", "wardlock", "--cascade=orphan")
    k.upgrade(larger)
    k.settle()
    expect([pod["metadata"]["uid"] for pod in k.nodes().values()] == pods, "the new StatefulSet keeps the pods")
    expect("StatefulSet" in k.helm("rollback", "wardlock", fails=True), "a rollback to the old size fails")
    k.upgrade(larger)
    k.settle()
    k.reset()


def create_namespace(k: Cluster, name: str) -> None:
    k.kubelet.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})


def define_custom_kinds(k: Cluster) -> None:
    """Stands in for the operators' definitions, without their schemas."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    for group, kinds in CUSTOM_KINDS.items():
        for kind in kinds:
            names = {"kind": kind, "plural": f"{kind.lower()}s"}
            spec = {"group": group, "scope": "Namespaced", "names": names, "versions": versions}
            definition = {"metadata": {"name": f"{names['plural']}.{group}"}, "spec": spec}
            k.kubelet.api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    k.kubectl("wait", "--for=condition=Established", "customresourcedefinitions", "--all")


def _render(k: Cluster, values: str, chart: Path = CHART) -> str:
    return k.helm("template", RELEASE, chart, "--values=-", stdin=values)


def _dry_run(k: Cluster, manifest: str, fails: bool = False) -> str:
    # For a pod template, a violation of the Pod Security level is only a warning.
    flags = ("--server-side", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--output=json")
    return k.kubectl("apply", "--filename=-", *flags, stdin=manifest, fails=fails)


def _admit(k: Cluster, manifest: str) -> list[Json]:
    objects: list[Json] = json.loads(_dry_run(k, manifest))["items"]
    for container in _containers(objects):
        # The binary rejects a wrong flag before it gets to --help.
        run(k.binary, *container["args"], "--help")
    return objects


def _containers(objects: list[Json]) -> Iterator[Json]:
    for each in objects:
        spec = each.get("spec", {}).get("jobTemplate", each).get("spec", {})
        yield from spec.get("template", {}).get("spec", {}).get("containers", [])


def _check_files(k: Cluster, files: dict[str, str]) -> None:
    for name, text in files.items():
        (k.dir / name).write_text(text)
    certs = k.dir / "admission-certs"
    run(k.binary, "certs", "--dir", certs, "--node=1")
    flags = ("--node=1", f"--certs={certs}", "--advertise-http=api:7400", "--print-config")
    settings = run(k.binary, "node", "--config", k.dir / "wardlock.toml", *flags)
    expect("replace_after_s = 2000000" in settings, "a large number stays an integer")
    pod = "jwt:k8s/system:serviceaccount:a:b"
    run(k.binary, "access", "test", pod, "write", "lock", '<ü"\\>/1', "--file", k.dir / "access.toml")
    for dashboard in (ROOT / "deploy/grafana/dashboards").iterdir():
        expect(files.get(f"wardlock-{dashboard.name}") == dashboard.read_text(), f"the package has {dashboard.name}")


def _check_alerts(k: Cluster, rules: Json) -> None:
    """One CronJob has never succeeded, one has stopped succeeding, and the only pod does not answer."""
    times = {"certs": ("5x90", "6x90"), "access": ("5x90", "_"), "backup": ("5x90", "4x90")}
    series = [
        {
            "series": f'kube_cronjob_status_last_{kind}_time{{namespace="wardlock", cronjob="{RELEASE}-wardlock-{job}"}}',
            "values": values,
        }
        for job, both in times.items()
        for kind, values in zip(("schedule", "successful"), both, strict=True)
    ]
    series.append({"series": f'up{{job="wardlock", cluster="wardlock/{RELEASE}-wardlock"}}', "values": "0x90"})
    firing = {"WardlockJobFails": 2, "WardlockPodMissing": 1, "WardlockShardsDown": 1, "WardlockNodeDown": 2}
    check = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "70m",
        "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": count} for name, count in firing.items()],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    (k.dir / "rules.json").write_text(json.dumps(rules))
    (k.dir / "test.json").write_text(json.dumps({"rule_files": ["rules.json"], "tests": [test]}))
    run("promtool", "test", "rules", k.dir / "test.json")
