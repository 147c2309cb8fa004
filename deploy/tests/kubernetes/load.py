"""Clients that hold locks and acquire others all the time, and fail the test as soon as a promise is broken."""

import json
import ssl
import threading
import time
import uuid
from collections.abc import Callable
from http.client import HTTPException, HTTPSConnection
from pathlib import Path

from shell import PRIORITY, Failure, Json, background, expect, start, until

SEEDS = ",".join(f"wardlock-{node}.nodes.wardlock.svc:7401" for node in (1, 2, 3))
TTL = 20
# Enough names to reach every shard.
NAMES = range(16)


class Load:
    """An HTTP session through the Service `api`, and `lock run` over QUIC. `tokens` are those of an earlier load."""

    def __init__(self, binary: Path, certs: Path, running_nodes: Callable[[], int], tokens: dict[str, int]) -> None:
        tls = ssl.create_default_context(cafile=certs / "ca.pem")
        tls.load_cert_chain(certs / "client.pem", certs / "client.key")
        self._connection = HTTPSConnection("api.wardlock.svc", 7400, timeout=3, context=tls)
        self.tokens, self._running_nodes = dict(tokens), running_nodes
        self._grants, self._rounds, self._slowest = 0, 0, 0.0
        self._stop = threading.Event()
        options = (f"--server={SEEDS}", f"--certs={certs}", f"--ttl={TTL}")
        self._holder = start("holder", *PRIORITY, binary, "lock", "run", *options, "held/quic", "--", "sleep", "1d")
        until("`lock run` has its lock", lambda: self._call("GET", "/locks?prefix=held/quic&held=true")["locks"])
        self._session = self._call("POST", "/sessions", {"clientId": "load", "ttl": TTL})["sessionId"]
        self._held = {name: self._acquire(f"held/{name}") for name in NAMES}
        self._threads = [background(self._work), background(self._watch)]

    def check(self) -> str:
        """Waits until each lock has been checked again, and sums up the time since the last call."""
        rounds = self._rounds + 2
        until("the load makes progress", lambda: self._rounds >= rounds)
        summary = f"{len(self._held) + 1} locks kept, {self._grants} grants, slowest call {self._slowest:.1f} s"
        self._grants, self._slowest = 0, 0.0
        return summary

    def stop(self) -> None:
        self.check()
        self._stop.set()
        for thread in self._threads:
            thread.join()
        self._call("DELETE", f"/sessions/{self._session}")
        self._holder.terminate()
        self._holder.wait()

    def _work(self) -> None:
        while not self._stop.wait(0.3):
            for name, held in self._held.items():
                self._call("POST", f"/sessions/{self._session}/keepalive", {})
                holders = self._call("GET", f"/locks/held/{name}")["holders"]
                expect([holder["fencingToken"] for holder in holders] == [held["fencingToken"]], f"held/{name} is kept")
                self._call("POST", f"/locks/busy/{name}/release", {"lockId": self._acquire(f"busy/{name}")["lockId"]})
                time.sleep(0.05)
            self._rounds += 1

    def _watch(self) -> None:
        while not self._stop.wait(0.05):
            expect(self._holder.poll() is None, "`lock run` keeps its lock")
            # The locks would survive a short outage, so they cannot show this.
            expect(self._running_nodes() >= 2, "at least two nodes run at all times")

    def _acquire(self, name: str) -> Json:
        grant = self._call("POST", f"/locks/{name}/acquire", {"sessionId": self._session})
        token, before = int(grant["fencingToken"]), self.tokens.get(name, 0)
        expect(token > before, f"the fencing token of {name} rises above {before}, but it is {token}")
        self.tokens[name] = token
        self._grants += 1
        return grant

    def _call(self, method: str, path: str, body: Json | None = None) -> Json:
        began = time.monotonic()
        answer: Json = {}
        headers = {"Idempotency-Key": str(uuid.uuid4())} if body else {}
        while time.monotonic() < began + TTL:
            try:
                self._connection.request(method, f"/api/v1{path}", json.dumps(body) if body else None, headers)
                response = self._connection.getresponse()
                answer = dict(json.load(response))
                if response.status < 300:
                    self._slowest = max(self._slowest, time.monotonic() - began)
                    return answer
                if response.status < 500:
                    break
            except (OSError, HTTPException) as error:
                answer = {"error": repr(error)}
            self._connection.close()
            time.sleep(0.1)
        raise Failure(f"{method} {path}: {answer}")
