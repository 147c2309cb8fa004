"""The libraries with TLS and bearer tokens."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from fronts.cluster import Wardlock
from fronts.processes import HOST, wait_until

from lockers import PREFIX, Program, acquire, expect_error, key_for
from members import etcdctl

RULES = f"""
[role.operators]
members = ["client"]
rules = ["administer cluster", "write * *"]

[role.programs]
members = ["token:ci"]
rules = ["write * {PREFIX}allowed-*"]
"""


def check(stack: ExitStack, wardlock: Wardlock, programs: list[Program]) -> None:
    """Leaves the cluster with access control."""
    node, (secure, plain, _) = wardlock.nodes[1], wardlock.node_ports
    # A listener on loopback has no TLS.
    node.command[node.command.index(f"{HOST}:{secure}")] = f"0.0.0.0:{secure}"
    node.kill()
    node.start()
    wardlock.settle()
    certs = wardlock.place / "certs"
    ca, lock = f"--cacert={certs}/ca.pem", ["lock", f"{PREFIX}allowed-name", "echo", "held"]

    def is_refused(port: int, *options: str) -> bool:
        # Unlike `lock`, this command gives up if it cannot connect.
        return etcdctl(port, *options, "--dial-timeout=1s", "--command-timeout=1s", "get", lock[1]).returncode != 0

    result = etcdctl(secure, ca, f"--cert={certs}/client.pem", f"--key={certs}/client.key", *lock)
    assert result.stdout == "held\n", result
    assert is_refused(secure), "a client without TLS is served"
    assert is_refused(secure, ca), "a client without a certificate is served"

    (wardlock.place / "access.toml").write_text(RULES)
    admin = f"--server {wardlock.seeds} --certs certs"
    wardlock.run(f"access apply access.toml {admin}")
    token = wardlock.run(f"access token create ci --ttl 1h {admin}").strip()
    wardlock.run(f"access on {admin}")
    wait_until("the rules apply", lambda: is_refused(plain))
    wait_until("the token is known", lambda: not is_refused(secure, ca, f"--user=ci:{token}"))
    result = etcdctl(secure, ca, "--user=ci:wrong", *lock)
    assert not result.stdout and "authentication failed" in result.stderr, result

    def log_in(program: Program) -> None:
        port = secure if program.has_tls else plain
        locker = program.start(stack, port, f"LOCKER_TOKEN={token}", f"LOCKER_CA={certs}/ca.pem")
        key = key_for(locker, "allowed")
        acquire(locker, key)
        locker.expect(True, "extend", key)
        locker.expect(True, "unlock", key)
        expect_error(locker, "wait", key_for(locker, "denied"), "permission denied")

    with ThreadPoolExecutor(len(programs)) as pool:
        list(pool.map(log_in, programs))
