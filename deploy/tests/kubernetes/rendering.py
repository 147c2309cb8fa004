"""The chart as GitOps tools and parent charts use it."""

import json
from collections.abc import Iterator
from pathlib import Path

from admission import EVERYTHING, VARIANTS, define_custom_kinds
from cluster import CHART, Cluster
from shell import Json, expect, run

# The API server treats each of these as one value, so a default inside it is a difference, too.
ATOMIC = ("volumeClaimTemplates", "fieldRef", "ingress", "subjects", "sources")


def store_as_rendered(k: Cluster) -> None:
    define_custom_kinds(k)
    for values in [EVERYTHING, *VARIANTS]:
        rendered = _render(k, CHART, values)
        flags = ("--server-side", "--dry-run=server", "--output=json", "--filename=-")
        stored = json.loads(k.kubectl("apply", *flags, stdin="".join(map(json.dumps, rendered))))["items"]
        drift = list(_differences("", rendered, stored))
        expect(not drift, f"the API server stores what the chart renders: {drift}")
        labels = values.get("commonLabels", {}).items()
        expect(all(labels <= each["metadata"]["labels"].items() for each in stored), "all objects have commonLabels")


def nest_in_a_parent(k: Cluster) -> None:
    parent = k.dir / "parent"
    (parent / "charts").mkdir(parents=True)
    run("cp", "-r", CHART, parent / "charts")
    own = {"openShift": True, "nodes": 5, "monitoring": {"rules": True, "dashboards": True}}
    shared = {"global": {"imageRegistry": "mirror.example.net"}}
    for aliases, names in [(["red"], ["shop-wardlock"]), (["blue", "red"], ["shop-blue", "shop-red"])]:
        dependencies = [{"name": "wardlock", "version": "*", "alias": alias} for alias in aliases]
        chart = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies}
        (parent / "Chart.yaml").write_text(json.dumps(chart))
        (parent / "values.yaml").write_text(json.dumps(shared | dict.fromkeys(aliases, own)))
        objects = _render(k, parent, {})
        keys, text = [(each["kind"], each["metadata"]["name"]) for each in objects], json.dumps(objects)
        expect([name for kind, name in keys if kind == "StatefulSet"] == names, f"{aliases} become {names}")
        expect(len(set(keys)) == len(keys), "no two objects have one name")
        expect("65532" not in text, "OpenShift can assign the ids")
        expect(text.count('"image": ') == text.count('"mirror.example.net/wardlock:'), "all images are the mirror's")
        expect("WardlockNodeDown" in text and "wardlock-overview.json" in text, "the copy has the rules and dashboards")
    said = k.helm("template", "shop", parent, "--set=red.nameOverride=blue", fails=True)
    expect("its own fullnameOverride" in said, "two instances with one name are refused")


def set_objectives(k: Cluster) -> None:
    for name, value in [("availability", "0.9999"), ("latencyShare", "0.95"), ("latencySeconds", "0.025")]:
        for flag in ("--set", "--set-json"):
            rules = k.helm("template", CHART, "--set=monitoring.rules=true", f"{flag}=monitoring.{name}={value}")
            expect(f"vector({value})" in rules, f"{flag} sets the objective {name}")
        for wrong in ("0.0", "1.0", "99.9", "high"):
            said = k.helm("template", CHART, f"--set=monitoring.{name}={wrong}", fails=True)
            expect(name in said, f"{wrong} is refused as {name}: {said}")


def _render(k: Cluster, chart: Path, values: Json) -> list[Json]:
    manifest = k.helm("template", "shop", chart, "--values=-", stdin=json.dumps(values))
    # An empty patch converts YAML to JSON, and keeps empty fields.
    flags = ("--local", "--type=json", "--patch=[]", "--output=json", "--filename=-")
    return list(json.loads(run("jq", "--slurp", ".", stdin=k.kubectl("patch", *flags, stdin=manifest))))


def _differences(path: str, rendered: object, stored: object) -> Iterator[str]:
    has_parts = not path.endswith(ATOMIC)
    if has_parts and isinstance(rendered, dict) and isinstance(stored, dict):
        for key, value in rendered.items():
            yield from _differences(f"{path}.{key}", value, stored.get(key, "nothing"))
    elif has_parts and isinstance(rendered, list) and isinstance(stored, list) and len(rendered) == len(stored):
        for at, pair in enumerate(zip(rendered, stored, strict=True)):
            yield from _differences(f"{path}[{at}]", *pair)
    elif rendered != stored:
        yield f"{path}: {rendered} becomes {stored}"
