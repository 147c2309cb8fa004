"""A container as a process: in the files of its image, in its pod's network, as its user, and with its probes."""

import time
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from tempfile import mkdtemp

import dns
from image import pull
from inputs import expand
from network import PodNetwork
from shell import PRIORITY, SCRATCH, Json, expect, run, start


def log_name(pod: Json) -> str:
    return f"{pod['metadata']['name']}.{pod['metadata']['uid'][:8]}"


class Container:
    """One run of a container."""

    def __init__(self, pod: Json, spec: Json, net: PodNetwork, env: dict[str, str], volumes: dict[str, Path]) -> None:
        image = pull(spec["image"])
        self._spec, self._address = spec, net.addresses[0]
        self._env = dict(variable.split("=", 1) for variable in image.config["Env"]) | env
        security = pod["spec"]["securityContext"] | spec.get("securityContext", {})
        self._root = Path(mkdtemp(dir=SCRATCH))
        run("cp", "--archive", "--link", "--no-target-directory", image.files, self._root)
        for name, text in dns.pod_files(pod, net.addresses).items():
            (self._root / "etc" / name).write_text(text)
        self._mount(volumes, security.get("readOnlyRootFilesystem", False))
        uid, gid = (security["runAsUser"], 0) if "runAsUser" in security else image.config["User"].split(":")
        expect(int(uid) or not security.get("runAsNonRoot"), f"{spec['image']} has a user other than root")
        user = f"--userspec={uid}:{security.get('runAsGroup', gid)}"
        groups = f"--groups={security.get('fsGroup', '')}"
        self._enter = [
            "/usr/bin/nsenter",
            f"--net=/run/netns/{net.name}",
            "/usr/sbin/chroot",
            user,
            groups,
            str(self._root),
        ]
        command, args = ([expand(word, env) for word in spec.get(key, [])] for key in ("command", "args"))
        argv = command + args if command else image.config["Entrypoint"] + (args or image.config["Cmd"])
        self.process = start(log_name(pod), *PRIORITY, *self._enter, *argv, env=self._env)
        probes = ("startupProbe", "livenessProbe", "readinessProbe")
        self._due = {kind: 0.0 for kind in probes if kind in spec}
        self._failures = dict.fromkeys(probes, 0)
        self._is_ready = "readinessProbe" not in spec

    @property
    def is_running(self) -> bool:
        return self.process.poll() is None

    @property
    def is_ready(self) -> bool:
        return self.is_running and self._is_ready

    def exec(self, *argv: str, fails: bool = False) -> str:
        return run(*self._enter, *argv, env=self._env, fails=fails)

    def probe(self) -> None:
        """Runs the probes that are due."""
        for kind in ["startupProbe"] if "startupProbe" in self._due else list(self._due):
            probe = self._spec[kind]
            if time.monotonic() < self._due[kind]:
                continue
            self._due[kind] = time.monotonic() + probe["periodSeconds"]
            passed = self._get(probe["httpGet"], probe["timeoutSeconds"])
            self._failures[kind] = 0 if passed else self._failures[kind] + 1
            has_failed = self._failures[kind] >= probe["failureThreshold"]
            if kind == "readinessProbe":
                self._is_ready = passed or self._is_ready and not has_failed
            elif has_failed:
                self.process.kill()
            elif passed and kind == "startupProbe":
                del self._due[kind]

    def remove(self) -> None:
        self.process.kill()
        self.process.wait()
        run("umount", "--lazy", self._root)

    def _get(self, target: Json, timeout: float) -> bool:
        ports = {port.get("name"): port["containerPort"] for port in self._spec.get("ports", [])}
        connection = HTTPConnection(self._address, ports.get(target["port"], target["port"]), timeout=timeout)
        try:
            connection.request("GET", target["path"])
            return connection.getresponse().status < 400
        except (OSError, HTTPException):
            return False
        finally:
            connection.close()

    def _mount(self, volumes: dict[str, Path], is_read_only: bool) -> None:
        mounts = [(self._root, "/", False)]
        mounts += [(Path(path), path, False) for path in ("/proc", "/dev/null", "/dev/urandom")]
        for mount in self._spec.get("volumeMounts", []):
            part = mount.get("subPath") or expand(mount.get("subPathExpr", ""), self._env)
            source = volumes[mount["name"]] / part
            if not source.exists():
                source.mkdir()
            mounts.append((source, mount["mountPath"], mount.get("readOnly", False)))
        for source, path, read_only in mounts:
            target = self._root / path.lstrip("/")
            (target if source.is_dir() else target.parent).mkdir(parents=True, exist_ok=True)
            target.touch()
            run("mount", "-o", "bind,ro" if read_only else "bind", source, target)
        if is_read_only:
            run("mount", "-o", "remount,bind,ro", self._root)
