"""Stands in for the kubelets and the storage of all machines: runs the scheduled pods, and reports their status.

A pod has init containers and one container. Probes are `httpGet`, and a `preStop` hook is `sleep`. Resource limits,
seccomp profiles and network policies have no effect.
"""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import dns
from container import Container
from control_plane import ControlPlane
from inputs import Inputs, Missing
from network import PodNetwork
from shell import Json, background, run, until

ZONE_LABEL = "topology.kubernetes.io/zone"
ZONES = ["zone-a", "zone-b", "zone-c"]
# The zone of each machine.
MACHINES = {f"machine-{number}": zone for number, zone in enumerate(3 * ZONES, 1)}
TICK = 0.1
RESTART_DELAY = 2


class Kubelet:
    def __init__(self, api: ControlPlane) -> None:
        self.api, self.inputs = api, Inputs(api)
        self.pods = api.watch("/api/v1/pods")
        # By the pod's uid.
        self.workers: dict[str, PodWorker] = {}
        # The containers of pods with these names are killed, and do not start.
        self.broken: set[str] = set()
        # For how many seconds the address of a pod is cached.
        self.dns_ttl = 0
        self.down_zones: set[str] = set()
        self._dns = dns.Server()
        self._pinned_volumes: set[str] = set()
        for name, zone in MACHINES.items():
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE_LABEL: zone}}
            capacity = {"cpu": "16", "memory": "64Gi", "pods": "110"}
            api.call("POST", "/api/v1/nodes", {"metadata": metadata, "status": {"capacity": capacity}})
        background(self._run)

    def containers(self) -> dict[tuple[str, str], Container]:
        """The running containers, by the namespace and name of their pods."""
        latest = ((worker.key, worker.container) for worker in self.workers.copy().values())
        return {key: container for key, container in latest if container and container.is_running}

    @contextmanager
    def zone_down(self, zone: str) -> Iterator[None]:
        """A power cut: the zone's pods fall silent and become unready, and no pod starts or goes away there."""
        run("kubectl", "cordon", f"--selector={ZONE_LABEL}={zone}")
        self.down_zones.add(zone)
        there = [worker for worker in self.workers.copy().values() if worker.zone == zone]
        until(f"{zone} is down", lambda: not any(each.container and each.container.is_running for each in there))
        yield
        self.down_zones.remove(zone)
        run("kubectl", "uncordon", f"--selector={ZONE_LABEL}={zone}")

    def _run(self) -> None:
        endpoint_slices = self.api.watch("/apis/discovery.k8s.io/v1/endpointslices")
        provisioned = set()
        cached, cached_at = endpoint_slices.copy(), time.monotonic()
        while True:
            if time.monotonic() >= cached_at + self.dns_ttl:
                cached, cached_at = endpoint_slices.copy(), time.monotonic()
            self._dns.publish(endpoint_slices.copy().values(), cached.values())
            for claim in self.inputs.claims.copy().values():
                if claim["metadata"]["uid"] not in provisioned:
                    provisioned.add(claim["metadata"]["uid"])
                    self._provision(claim)
            for pod in self.pods.copy().values():
                if "nodeName" in pod["spec"] and pod["metadata"]["uid"] not in self.workers:
                    worker = self.workers[pod["metadata"]["uid"]] = PodWorker(self, pod)
                    self._pin_volumes(pod, worker.zone)
                    background(worker.run)
            time.sleep(TICK)

    def _provision(self, claim: Json) -> None:
        uid = claim["metadata"]["uid"]
        spec = {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "hostPath": {"path": f"/{uid}"},
        }
        self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": spec})

    def _pin_volumes(self, pod: Json, zone: str) -> None:
        """A volume stays in the zone of its first pod, as a cloud's disk does."""
        term = {"matchExpressions": [{"key": ZONE_LABEL, "operator": "In", "values": [zone]}]}
        patch = {"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}
        for volume in pod["spec"].get("volumes", []):
            name = volume.get("persistentVolumeClaim", {}).get("claimName")
            claim = self.inputs.claims.get((pod["metadata"]["namespace"], name))
            if claim and (uid := claim["metadata"]["uid"]) not in self._pinned_volumes:
                self._pinned_volumes.add(uid)
                self.api.call("PATCH", f"/api/v1/persistentvolumes/{uid}", patch)


class PodWorker:
    """The life of one pod."""

    def __init__(self, kubelet: Kubelet, pod: Json) -> None:
        self._kubelet, self._pod, self._uid = kubelet, pod, pod["metadata"]["uid"]
        self.key = pod["metadata"]["namespace"], pod["metadata"]["name"]
        self._path = "/api/v1/namespaces/{}/pods/{}".format(*self.key)
        self._reported: tuple[str, bool] | None = None
        self.zone = MACHINES[pod["spec"]["nodeName"]]
        self.container: Container | None = None

    def run(self) -> None:
        [main] = self._pod["spec"]["containers"]
        with closing(PodNetwork()) as self._net:
            # In the form of the downward API.
            status = {"podIP": self._net.addresses[0], "podIPs": ",".join(self._net.addresses)}
            self._pod = self._pod | {"status": status}
            is_initialized = all(
                self._complete(spec, "Pending") for spec in self._pod["spec"].get("initContainers", [])
            )
            self._report("Succeeded" if is_initialized and self._complete(main, "Running") else "Failed")
        while self._grace_period() is None or self._is_zone_down():
            time.sleep(TICK)
        self._kubelet.api.call("DELETE", self._path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self._uid}})

    def _complete(self, spec: Json, phase: str) -> bool:
        """Runs a container as often as the restart policy says, and returns whether it has succeeded."""
        policy, succeeded = self._pod["spec"]["restartPolicy"], False
        while container := self._start(spec):
            self.container = container
            self._supervise(container, phase)
            self._terminate(container, spec)
            if self._is_zone_down():
                self._lose_power(container, phase)
            container.remove()
            succeeded = container.process.returncode == 0
            is_final = policy == "Never" or succeeded and (policy == "OnFailure" or phase == "Pending")
            if is_final or self._grace_period() is not None:
                break
            self._report(phase)
            time.sleep(RESTART_DELAY)
        return succeeded

    def _start(self, spec: Json) -> Container | None:
        """Waits for the container's inputs. Returns None if the pod is deleted first."""
        while self._grace_period() is None:
            with suppress(Missing):
                if not self._is_broken():
                    env = self._kubelet.inputs.environment(self._pod, spec)
                    return Container(self._pod, spec, self._net, env, self._volumes())
            time.sleep(5 * TICK)
        return None

    def _supervise(self, container: Container, phase: str) -> None:
        # Changed files reach the pods late, and at different times.
        period, updated = 2 + list(MACHINES).index(self._pod["spec"]["nodeName"]) / 2, time.monotonic()
        while container.is_running and not self._is_broken() and self._grace_period() is None:
            self._report(phase, phase == "Running" and container.is_ready)
            container.probe()
            if time.monotonic() >= updated + period:
                updated = time.monotonic()
                with suppress(Missing):
                    self._volumes()
            time.sleep(TICK)

    def _terminate(self, container: Container, spec: Json) -> None:
        began, is_signaled = time.monotonic(), False
        delay = spec["lifecycle"]["preStop"]["sleep"]["seconds"] if "lifecycle" in spec else 0
        while container.is_running and not self._is_broken() and time.monotonic() < began + (self._grace_period() or 0):
            if not is_signaled and time.monotonic() >= began + delay:
                container.process.terminate()
                is_signaled = True
            time.sleep(TICK)

    def _lose_power(self, container: Container, phase: str) -> None:
        self._net.disconnect()
        container.process.kill()
        self._report(phase)
        while self._is_zone_down():
            time.sleep(TICK)
        self._net.connect()

    def _volumes(self) -> dict[str, Path]:
        volumes = self._pod["spec"].get("volumes", [])
        return {volume["name"]: self._kubelet.inputs.volume(self._pod, volume) for volume in volumes}

    def _is_broken(self) -> bool:
        return self._pod["metadata"]["name"] in self._kubelet.broken or self._is_zone_down()

    def _is_zone_down(self) -> bool:
        return self.zone in self._kubelet.down_zones

    def _grace_period(self) -> int | None:
        """None until the pod is deleted."""
        metadata = self._kubelet.pods.get(self.key, {}).get("metadata", {})
        return metadata.get("deletionGracePeriodSeconds") if metadata.get("uid") == self._uid else 0

    def _report(self, phase: str, is_ready: bool = False) -> None:
        if self._reported == (phase, is_ready):
            return
        self._reported = phase, is_ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        addresses = [{"ip": address} for address in self._net.addresses]
        status = {"phase": phase, "podIP": addresses[0]["ip"], "podIPs": addresses, "conditions": [ready]}
        self._kubelet.api.call("PATCH", f"{self._path}/status", {"metadata": {"uid": self._uid}, "status": status})
