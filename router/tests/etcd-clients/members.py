"""Three members of etcd behind one address, and etcdctl."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from fronts.faults import Fault
from fronts.processes import HOST, PATIENCE, Balancer, Process, free_port, wait_until


def etcdctl(port: int, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = ["etcdctl", f"--endpoints=localhost:{port}", "--dial-timeout=30s", "--command-timeout=30s", *words]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE)


class Etcd:
    def __init__(self, stack: ExitStack, place: Path) -> None:
        self.name = "etcd " + subprocess.check_output(["etcd", "--version"], text=True).split()[2]
        self.node_ports = [free_port() for _ in range(3)]
        peers = {port: f"http://{HOST}:{free_port()}" for port in self.node_ports}
        cluster = ",".join(f"{port}={url}" for port, url in peers.items())
        self.members = []
        for port, peer in peers.items():
            command = ["etcd", f"--name={port}", f"--initial-cluster={cluster}"]
            command += [f"--{flag}-peer-urls={peer}" for flag in ("listen", "initial-advertise")]
            command += [f"--{flag}-client-urls=http://{HOST}:{port}" for flag in ("listen", "advertise")]
            self.members.append(Process(stack, place, f"etcd-{port}", command))
        self.settle()
        self.front = Balancer(self.node_ports)
        self.faults: dict[str, Fault] = {"each member is killed": self.kill_members}

    def settle(self) -> None:
        wait_until("etcd answers", lambda: all(etcdctl(port, "get", "key").returncode == 0 for port in self.node_ports))

    @contextmanager
    def kill_members(self) -> Iterator[Callable[[], None]]:
        def strike() -> None:
            for member in self.members:
                member.kill()
                member.start()
                self.settle()

        yield strike
