"""Each fault, with the alerts that it must fire. A fault that yields goes on once they fire, and must then end them."""

import re
import shutil
import signal
import socket
import subprocess
import time

from servers import request, until

FAULTS = []


def fault(*alerts, nodes=1, culprit=None, finding=None):
    """The first alert must contain the text `culprit`, and `wardlock doctor` must report the code `finding`."""

    def register(make):
        make.culprit, make.finding = culprit, finding
        FAULTS.append((make, nodes, {f"Wardlock{name}" for name in alerts}))

    return register


def preload(cluster, source):
    """The environment for a process that uses this C code."""
    library = cluster.libraries / f"{cluster.folder.name}.so"
    command = ["cc", "-shared", "-fPIC", "-x", "c", "-o", library, "-"]
    subprocess.run(command, input=f"#include <unistd.h>\n{source}", text=True, check=True)
    return {"LD_PRELOAD": str(library)}


@fault(nodes=3)
def rolling_restart(cluster):
    for node in (1, 2, 3):
        cluster.restart(node)
        time.sleep(4)
    for router in (1, 2):
        cluster.restart_router(router)
        time.sleep(4)


@fault(nodes=3)
def growth_and_removal(cluster):
    """The removed node stays among the targets."""
    cluster.operate("activate", 4)
    cluster.add_node()
    cluster.operate("wait")
    cluster.operate("remove", 2)
    time.sleep(20)
    assert not any(code.startswith("router-") for code in cluster.findings())


@fault("NodeDown", nodes=3, culprit="node=3;")
def killed(cluster):
    cluster.stop(3)
    yield
    cluster.start(3)


@fault("NodeDown", nodes=3, culprit="node=3;")
def undiscovered_node(cluster):
    cluster.discovered.remove(cluster.probes[2])
    cluster.discover()
    cluster.stop(3)
    yield
    cluster.start(3)


@fault("NotScraped")
def undiscovered_cluster(cluster):
    cluster.discovered = []
    cluster.discover()
    yield
    cluster.discovered = cluster.probes
    cluster.discover()


@fault("ProbeFails")
def wrong_load_balancer(cluster):
    path = "/api/v1/locks?prefix=probe/&limit=1"
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        cluster.probed = [cluster.front + path, f"http://127.0.0.1:{unused.getsockname()[1]}{path}"]
        cluster.discover()
        yield
    cluster.probed.pop()
    cluster.discover()


@fault("NodeDown", nodes=3, culprit="node=2;")
def paused(cluster):
    cluster.pause(cluster.pids[2])
    yield
    cluster.resume()


@fault(nodes=3)
def lost_disk(cluster):
    """The node gets new replicas before any alert fires."""
    cluster.stop(3)
    shutil.rmtree(cluster.folder / "node-3")
    cluster.start(3)


@fault("ShardsDown", "NodeDown", nodes=3)
def lost_majority(cluster):
    """The failed requests page neither during the outage nor after the repair."""
    cluster.stop(2)
    cluster.stop(3)
    yield
    cluster.start(2)
    cluster.start(3)


@fault("ShardsDown", "NodeDown", nodes=3)
def lost_replicas(cluster):
    """Only the drained node is left, which reports on no shard."""
    for node in (1, 2, 3):
        cluster.stop(node)


@fault("NodeCutOff", "ReplicaMissing", "ReplicaBehind", nodes=3)
def foreign_certificate(cluster):
    cluster.command("certs", "--dir", cluster.folder / "foreign", "--node", "3")
    cluster.stop(3)
    cluster.start(3, "--certs", cluster.folder / "foreign")


def flip_bits(pid, text):
    """Changes each copy of `text` in the memory of a child process."""
    with open(f"/proc/{pid}/maps") as maps, open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
        for addresses, permissions, *_ in map(str.split, maps.readlines()):
            if permissions == "rw-p":
                start, end = (int(address, 16) for address in addresses.split("-"))
                memory.seek(start)
                for found in re.finditer(re.escape(text), memory.read(end - start)):
                    memory.seek(start + found.start())
                    memory.write(bytes([text[0] ^ 1]))


@fault("ReplicaDiffers", nodes=3, culprit="node=3;")
def faulty_memory(cluster):
    """The repair is that of the runbook."""
    value = "a value that node 3 gets wrong"
    # A small heap takes less time to search.
    cluster.restart(3, environment={"MIMALLOC_ARENA_RESERVE": "32MiB"})
    cluster.call("/config/fragile", {"value": value}, "PUT")
    # A comparison waits until all replicas have applied the write.
    cluster.command("cluster", "compare")
    cluster.pause(cluster.pids[3])
    flip_bits(cluster.pids[3], value.encode())
    cluster.resume()
    until("node 3 differs", lambda: "node 3 differs" in cluster.command("cluster", "compare"))
    yield
    cluster.stop(3)
    shutil.rmtree(cluster.folder / "node-3")
    cluster.start(3)


@fault("LeadersFlap", nodes=3)
def restless_placement_leader(cluster):
    cluster.repeat(0.3, lambda turn: cluster.call("/cluster/shards/0/transfer", {"to": 1 + turn % 3}))


@fault("NodeRestarts", nodes=3)
def crash_loop(cluster):
    for _ in range(5):
        cluster.stop(3)
        cluster.start(3)
        time.sleep(4)


@fault("RouterDown", finding="router-silent")
def paused_router(cluster):
    cluster.pause(cluster.routers[1].pid)
    yield
    cluster.resume()


@fault("NoRouter", finding="router-silent")
def cut_off_routers(cluster):
    """HAProxy takes both routers out, so the failing calls reach no process."""
    flag = cluster.folder / "cut-off"
    source = f"""#include <sys/syscall.h>
        long sendmsg(int to, void *message, int flags) {{
            return access("{flag}", F_OK) ? syscall(SYS_sendmsg, to, message, flags) : 1;
        }}"""
    environment = preload(cluster, source)
    for router in (1, 2):
        cluster.restart_router(router, environment=environment)
    time.sleep(2)
    flag.touch()
    yield
    flag.unlink()


@fault("RouterRestarts", finding="router-restarts")
def crashing_router(cluster):
    for _ in range(6):
        cluster.restart_router(1, signal.SIGKILL)
        time.sleep(2.5)


@fault()
def careless_client(cluster):
    """It sends bad requests, and bodies so slowly that its timeout is over before they have arrived."""
    host, port = cluster.front.removeprefix("http://").split(":")

    def send_slowly(timeout):
        head = f"PUT /api/v1/config/slow HTTP/1.1\r\nHost: localhost\r\nX-Wardlock-Timeout: {timeout}\r\nContent-Length: 1\r\n\r\n"
        with socket.create_connection((host, int(port)), 30) as client:
            client.sendall(head.encode())
            time.sleep(0.3)
            client.sendall(b"1")
            client.recv(4096)

    cluster.repeat(0, lambda _: send_slowly(5))
    cluster.repeat(0, lambda _: send_slowly(0.1))
    cluster.repeat(0.1, lambda _: cluster.call("/locks/a/acquire", {}))


@fault("DiskSlow", "RequestsSlow", culprit="fsync")
def slow_disk(cluster):
    cluster.restart(1, environment=preload(cluster, "int fdatasync(int file) { usleep(110000); return fsync(file); }"))


@fault("DiskSlow", "ReplicaBehind", "ReplicaMissing", nodes=3, culprit="node=3;")
def hanging_disk(cluster):
    flag = cluster.folder / "hangs"
    source = f'int fdatasync(int file) {{ while (!access("{flag}", F_OK)) usleep(10000); return fsync(file); }}'
    cluster.restart(3, environment=preload(cluster, source))
    flag.touch()
    try:
        yield
    finally:
        flag.unlink()


@fault("DiskFull")
def little_space(cluster):
    cluster.restart(1, "--disk-low-mark-mib", str(shutil.disk_usage(cluster.folder).free // 3 >> 20))


@fault("DataDirLost", culprit="node=1;")
def moved_log(cluster):
    log = min(cluster.folder.rglob("log.db"))
    moved = log.rename(log.with_name("moved.db"))
    yield
    moved.rename(log)


@fault("SinglePointOfFailure", nodes=3, culprit="failure=node;")
def single_replicas(cluster):
    cluster.command("cluster", "replicas", 1)
    yield
    cluster.command("cluster", "replicas", 3)


@fault("MemoryFull", "RequestsFail", culprit="node=1;")
def leaked_memory(cluster):
    cluster.restart(1, "--memory-budget-mib", "8")
    session = cluster.session()
    cluster.fill_memory(session)
    yield
    cluster.command("session", "close", session)


@fault("ClientDominates", culprit="client=greedy;")
def greedy_client(cluster):
    def acquire_often(client, pause):
        session = cluster.call("/sessions", {"clientId": client, "ttl": 600})["sessionId"]
        item = {"method": "POST", "path": "/locks/wanted/acquire", "body": {"sessionId": session}}
        cluster.repeat(pause, lambda _: cluster.call("/batch", {"requests": [item] * (50 if client == "greedy" else 1)}))

    # A node averages the rates over up to two real minutes, so the time before the fault would lower them.
    cluster.restart(1)
    for client in ("modest-1", "modest-2", "greedy"):
        acquire_often(client, 0.2)


@fault("BackupOld")
def lost_backup_directory(cluster):
    directory = cluster.folder / "backups"
    cluster.restart(1, "--backup-dir", directory, "--backup-every-s", "2")
    until("a backup is saved", lambda: any(directory.glob("*.backup")))
    directory.rename(cluster.folder / "unmounted")
    directory.touch()
    yield
    directory.unlink()


@fault("CertificateEnds")
def old_certificate(cluster):
    certs = cluster.folder / "certs"
    cluster.shell(f"""cd {certs} && openssl x509 -x509toreq -in node-1.pem -key node-1.key -copy_extensions copy -out short.csr &&
        printf '[ca]\\ndefault_ca=c\\n[c]\\ndatabase=index\\nserial=serial\\ncopy_extensions=copy\\npolicy=p\\n[p]\\ncommonName=optional\\n' > ca.cnf && : > index &&
        openssl ca -batch -notext -config ca.cnf -cert ca.pem -keyfile ca.key -md sha256 -outdir . -rand_serial -preserveDN \\
            -startdate $(date -u -d -90days +%y%m%d%H%M%SZ) -days 10 -in short.csr -out short.pem""")
    (certs / "short.pem").replace(certs / "node-1.pem")
    yield
    for name in ("node-1.pem", "node-1.key"):
        (certs / name).unlink()
    cluster.command("certs", "--dir", certs, "--node", "1")


@fault("LimitNear", culprit='the client "test"', finding="session-nearly-full")
def leaked_locks(cluster):
    """The client keeps trying at its session's limit, which uses none of the error budget."""
    session = cluster.session()
    for first in range(0, 10_000, 50):
        cluster.call("/locks:acquire", {"sessionId": session, "locks": [{"lockName": f"n{first + n}"} for n in range(50)]})
    cluster.repeat(0.1, lambda turn: cluster.call(f"/locks/more/{turn}/acquire", {"sessionId": session}))
    yield
    cluster.command("session", "close", session)


@fault("GatewayFull", "LimitNear")
def full_gateway(cluster):
    port = int(cluster.gateway.split(":")[1]) + 9
    cluster.restart(1, "--listen-http", f"127.0.0.1:{port}", "--http-connections", "256")
    # As many waits as there are slots beside the reserve of an eighth.
    clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(224)]
    for client in clients:
        client.sendall(b"GET /api/v1/watch?config=never&wait=120 HTTP/1.1\r\nHost: localhost\r\n\r\n")
    yield
    for client in clients:
        client.close()


@fault("Unauthenticated")
def unknown_token(cluster):
    rules = cluster.folder / "access.toml"
    rules.write_text('[role.all]\nmembers = ["client", "anonymous"]\nrules = ["administer cluster", "read cluster", "write * *"]\n')
    cluster.command("access", "apply", rules)
    cluster.command("access", "on")
    cluster.repeat(0.2, lambda _: request(f"{cluster.front}/api/v1/config/load/0", headers={"Authorization": "Bearer unknown"}))


@fault("SessionsLost")
def dead_clients(cluster):
    for _ in range(30):
        cluster.session(ttl=1)


@fault("ScheduledJobFails", culprit="name=report;")
def failed_job(cluster):
    run = {"lockId": cluster.call("/locks/report/acquire", {"sessionId": cluster.session()})["lockId"]}
    cluster.call("/jobs/report/start", run | {"atLeast": 60})
    cluster.call("/jobs/report/finish", run | {"outcome": "failed"})
    yield
    cluster.command("job", "reset", "report")


@fault("ScheduledJobHangs", culprit="name=report;")
def hanging_job(cluster):
    """The run still has the lock when another host comes for the next one."""
    run = {"lockId": cluster.call("/jobs/report/acquire", {"sessionId": cluster.session(), "atLeast": 1})["lockId"]}
    cluster.call("/jobs/report/start", run | {"atLeast": 1})
    cluster.call("/jobs/report/confirm", run)
    time.sleep(1.5)
    status, text = request(f"{cluster.front}/api/v1/jobs/report/acquire", {"sessionId": cluster.session(), "atLeast": 1})
    assert status == 409, text
    yield
    cluster.call("/jobs/report/finish", run | {"outcome": "succeeded"})


@fault("SessionsAtRisk")
def late_clients(cluster):
    def late(_):
        session = cluster.session(ttl=3)
        time.sleep(2.5)
        cluster.call(f"/sessions/{session}/keepalive", {})
        cluster.call(f"/sessions/{session}", method="DELETE")

    cluster.repeat(0, late)


@fault("QueueStands", culprit="lock=stuck;")
def stuck_holder(cluster):
    """No waiter grows old."""
    cluster.call("/locks/stuck/acquire", {"sessionId": cluster.session()})
    worker = cluster.session()
    cluster.repeat(0.1, lambda _: cluster.call("/locks/stuck/acquire", {"sessionId": worker, "wait": 3}))
    yield
    cluster.command("lock", "break", "stuck", "--reason", "the holder hangs")


@fault("WebhooksDead")
def refusing_target(cluster):
    cluster.call("/webhooks", {"url": f"{cluster.url}/nowhere", "prefix": "load/"})
