"""What a pod gets from the API: the files of its volumes, and its environment."""

import base64
import os
import re
from collections.abc import Iterator
from functools import reduce
from pathlib import Path

from control_plane import ControlPlane
from network import HOST
from shell import SCRATCH, Json


class Missing(Exception):
    """The pod has to wait for an object or a key."""


def expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda match: env.get(match[1], match[0]) if match[1] else "$", text)


def field(pod: Json, path: str) -> str:
    path, *key = path.removesuffix("']").split("['")
    found = reduce(lambda value, name: value[name], path.split("."), pod)
    return str(found.get(key[0], "") if key else found)


class Inputs:
    def __init__(self, api: ControlPlane) -> None:
        self._api = api
        self._objects = {"secret": api.watch("/api/v1/secrets"), "configMap": api.watch("/api/v1/configmaps")}
        self.claims = api.watch("/api/v1/persistentvolumeclaims")

    def environment(self, pod: Json, container: Json) -> dict[str, str]:
        env = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "443"}
        for source in container.get("envFrom", []):
            [(kind, reference)] = source.items()
            env |= {key: value.decode() for key, value in self._data(pod, kind.removesuffix("Ref"), reference).items()}
        for variable in container.get("env", []):
            value: str | None = expand(variable.get("value", ""), env)
            for kind, reference in variable.get("valueFrom", {}).items():
                if kind == "fieldRef":
                    value = field(pod, reference["fieldPath"])
                else:
                    data = self._data(pod, kind.removesuffix("KeyRef"), reference)
                    value = data[reference["key"]].decode() if data else None
            if value is not None:
                env[variable["name"]] = value
        return env

    def volume(self, pod: Json, volume: Json) -> Path:
        """Creates or updates the directory of a volume."""
        [(kind, source)] = (item for item in volume.items() if item[0] != "name")
        group = pod["spec"]["securityContext"].get("fsGroup", 0)
        directory = SCRATCH / "volumes" / pod["metadata"]["uid"] / str(volume["name"])
        if kind == "persistentVolumeClaim":
            claim = self.claims.get((pod["metadata"]["namespace"], source["claimName"]))
            if not claim:
                raise Missing(f"claim {source['claimName']}")
            directory = SCRATCH / "volumes" / claim["metadata"]["uid"]
        directory.mkdir(parents=True, exist_ok=True)
        os.chown(directory, 0, group)
        directory.chmod(0o2777 if kind == "emptyDir" else 0o2775)
        if kind not in ("persistentVolumeClaim", "emptyDir"):
            sources = source["sources"] if kind == "projected" else [{kind: source}]
            files = dict(file for each in sources for file in self._files(pod, each))
            _replace(directory, files, source["defaultMode"] | (0o440 if group else 0))
        return Path(directory)

    def _files(self, pod: Json, projection: Json) -> Iterator[tuple[str, bytes]]:
        [(kind, source)] = projection.items()
        if kind == "serviceAccountToken":
            yield source["path"], self._token(pod, source).encode()
        elif kind == "downwardAPI":
            yield from ((item["path"], field(pod, item["fieldRef"]["fieldPath"]).encode()) for item in source["items"])
        else:
            data = self._data(pod, kind, source)
            for item in source.get("items") or [{"key": key, "path": key} for key in data]:
                if item["key"] in data:
                    yield item["path"], data[item["key"]]
                elif not source.get("optional"):
                    raise Missing(f"key {item['key']}")

    def _data(self, pod: Json, kind: str, reference: Json) -> dict[str, bytes]:
        name = reference.get("secretName") or reference["name"]
        found = self._objects[kind].get((pod["metadata"]["namespace"], name), {})
        if not found and not reference.get("optional"):
            raise Missing(f"{kind} {name}")
        data = found.get("data", {})
        return {key: base64.b64decode(text) if kind == "secret" else text.encode() for key, text in data.items()}

    def _token(self, pod: Json, source: Json) -> str:
        metadata, account = pod["metadata"], pod["spec"]["serviceAccountName"]
        spec = {
            "audiences": [source["audience"]] if "audience" in source else [],
            "expirationSeconds": source["expirationSeconds"],
            "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"]},
        }
        path = f"/api/v1/namespaces/{metadata['namespace']}/serviceaccounts/{account}/token"
        answer = self._api.call("POST", path, {"spec": spec})
        if not answer:
            raise Missing(f"service account {account}")
        return str(answer["status"]["token"])


def _replace(directory: Path, files: dict[str, bytes], mode: int) -> None:
    """Replaces changed files by new ones, so that a subPath mount keeps the old content, as with the kubelet."""
    present = {path.name: path.read_bytes() for path in directory.iterdir()}
    for name in present.keys() - files.keys():
        (directory / name).unlink()
    for name, content in files.items() - present.items():
        new = directory / "..new"
        new.write_bytes(content)
        new.chmod(mode)
        new.replace(directory / name)
