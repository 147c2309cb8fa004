"""A cluster with a history of changes, whose clients call two routers through HAProxy."""

import json
import re
import signal
import subprocess
from pathlib import Path

from servers import DEPLOY, Cluster, request, until

# The ports of a deployment, counted from its gateway's. `wardlock dev` takes the lowest ones.
PORTS = 20
BALANCER, ROUTERS = 10, {1: (11, 12), 2: (13, 14)}


class Deployment(Cluster):
    """Clients call `front`, the load balancer. The gateway at `url` serves the operator's commands."""

    def __init__(self, program: Path, folder: Path, port: int, *options: str, environment: dict[str, str] | None = None):
        super().__init__(program, folder, port, "--processes", *options, environment=environment)
        self.port, self.environment = port, environment or {}
        self.routers: dict[int, subprocess.Popen[bytes]] = {}
        self.router_probes = [self.address(probes) for _, probes in ROUTERS.values()]
        self.discovered = list(self.probes)

    def address(self, offset: int) -> str:
        return f"127.0.0.1:{self.port + offset}"

    def discover(self) -> None:
        """Gives `discovered` to a Prometheus. A test that has one replaces this."""

    def close(self) -> None:
        # After SIGTERM, a router would keep serving for the load balancer's sake.
        for router in self.routers.values():
            router.kill()
        super().close()

    def start_router(self, number: int, environment: dict[str, str] | None = None) -> None:
        http, probes = map(self.address, ROUTERS[number])
        seeds = ",".join(node["quic"] for node in self.ready["nodes"])
        command = [self.program, "router", "--join", seeds, "--cluster", "dev", "--certs", self.ready["certs"]]
        command += ["--listen-http", http, "--listen-probes", probes, "--webhook-targets", self.url]
        self.routers[number] = self.spawn(command, self.environment | (environment or {}))
        until(f"router {number} is ready", lambda: request(f"http://{probes}/readyz")[0] == 200)

    def restart_router(self, number: int, how: int = signal.SIGTERM, environment: dict[str, str] | None = None) -> None:
        self.routers[number].send_signal(how)
        self.routers[number].wait(60)
        self.start_router(number, environment)

    def start_front(self) -> None:
        """Starts the routers, and an HAProxy with the configuration of `deploy`."""
        text = re.sub(r"(?m)^ +(user|group|server) .*\n", "", (DEPLOY / "haproxy.cfg").read_text())
        # By default, HAProxy allocates memory for as many connections as the limit of open files allows.
        text = text.replace("global\n", "global\n    maxconn 4000\n", 1).replace("bind :7400", f"bind {self.address(BALANCER)}")
        for number, (http, probes) in ROUTERS.items():
            self.start_router(number)
            text += f"    server router{number} {self.address(http)} port {self.port + probes}\n"
        (self.folder / "haproxy.cfg").write_text(text)
        self.spawn(["haproxy", "-db", "-f", self.folder / "haproxy.cfg"])
        self.front = f"http://{self.address(BALANCER)}"
        until("HAProxy serves", lambda: request(f"{self.front}/readyz")[0] == 200)

    def operate(self, *words: object) -> None:
        """Runs a `wardlock cluster` command, which must succeed."""
        command = [self.program, "cluster", *map(str, words), "--server", self.url]
        assert self.spawn(command).wait(180) == 0, f"`cluster {words[0]}` has failed in {self.folder.name}"

    def add_node(self) -> int:
        node = len(self.ready["nodes"]) + 1
        address, first = self.address(node), self.ready["nodes"][0]
        self.command("certs", "--dir", self.ready["certs"], "--node", node)
        text = Path(first["config"]).read_text().split("[peers]")[0].replace(first["quic"], address)
        text = text.replace("node = 1\n", f"node = {node}\n").replace(first["dataDir"], str(self.folder / f"node-{node}"))
        config = self.folder / f"node-{node}.toml"
        config.write_text(f'{text}join = ["{first["quic"]}"]\n')
        self.ready["nodes"].append({"config": config, "quic": address})
        self.probes.append(address)
        self.start(node, environment=self.environment)
        until(f"node {node} is ready", lambda: request(f"http://{address}/readyz")[0] == 200)
        self.discovered.append(address)
        self.discover()
        return node

    def hosts_replicas(self, node: int) -> bool:
        status, metrics = request(f"http://{self.probes[node - 1]}/metrics")
        assert status == 200, metrics
        return 'shard="' in metrics

    def change(self) -> None:
        """Grows by a node, moves all replicas of node 1 away and back, drains the new node, and changes every leader."""
        founders = len(self.probes)
        self.operate("replicas", founders)
        spare = self.add_node()
        self.operate("drain", 1)
        until("node 1 reports on no shard", lambda: not self.hosts_replicas(1) and self.hosts_replicas(spare))
        self.operate("activate", 1)
        self.operate("drain", spare)
        until("the drained node reports on no shard", lambda: not self.hosts_replicas(spare))
        self.operate("wait")
        shards = self.call("/cluster/shards")
        for shard in [shards["placement"], *shards["shards"]] if founders > 1 else []:
            request(f"{self.url}/api/v1/cluster/shards/{shard['id']}/transfer", {"to": (shard["leader"] or 0) % founders + 1})
        self.operate("wait")

    def findings(self) -> dict[str, str]:
        """The text of each finding of `wardlock doctor`, by its code."""
        report = json.loads(self.command("doctor", "-o", "json"))
        return {finding["code"]: finding["what"] for finding in report["findings"]}
