"""Handles on a cluster of processes and on a Prometheus, all on loopback."""

import contextlib
import http.client
import json
import os
import shlex
import signal
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("WARDLOCK_")}
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what, holds, seconds=90):
    end = time.monotonic() + seconds
    while not (result := holds()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(0.25)
    return result


def request(url, body=None, method=None, headers=None):
    """The status and the text of the answer. The status is 0 if there is none."""
    data = None if body is None else json.dumps(body).encode()
    try:
        with HTTP.open(urllib.request.Request(url, data, headers or {}, method=method), timeout=120) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)


def query(prometheus, expression):
    """The labels and the value of each series."""
    status, text = request(f"{prometheus}/api/v1/query?{urllib.parse.urlencode({'query': expression})}")
    assert status == 200, f"{expression}: {text}"
    return [(series["metric"], float(series["value"][1])) for series in json.loads(text)["data"]["result"]]


@contextlib.contextmanager
def prometheus(url, folder, edit):
    """Runs a Prometheus with the files of `deploy`, as `edit` returns them."""
    for name in ("prometheus.yml", "recording.yml", "alerts.yml"):
        (folder / name).write_text(edit((DEPLOY / "prometheus" / name).read_text()))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"]
    with subprocess.Popen([*command, f"--web.listen-address={url.removeprefix('http://')}"], cwd=folder) as server:
        try:
            until("Prometheus is ready", lambda: request(f"{url}/-/ready")[0] == 200)
            yield
        finally:
            server.kill()


def set_targets(file, targets, **labels):
    groups = [{"labels": {"cluster": name, **labels}, "targets": at} for name, at in targets]
    file.with_suffix(".new").write_text(json.dumps(groups))
    file.with_suffix(".new").replace(file)


class Cluster:
    """A `wardlock dev --processes`. Its webhooks may call its own gateway."""

    def __init__(self, program, folder, port, *options, environment=None):
        self.program, self.folder, self.gateway = program, folder, f"127.0.0.1:{port}"
        self.url = self.front = f"http://{self.gateway}"
        self.children, self.paused, self.ending = [], set(), threading.Event()
        self.serving = threading.Event()
        self.serving.set()
        command = [program, "dev", "-o", "json", "--exit-with-stdin", "--listen-http", self.gateway, *options]
        command += ["--data-dir", folder, "--webhook-targets", self.url, "--webhook-retry-s", "1"]
        self.dev = self.spawn(command, environment, stdout=subprocess.PIPE, text=True)
        line = self.dev.stdout.readline()
        assert line, f"{folder.name} did not start: {folder.with_suffix('.log').read_text()}"
        self.ready = json.loads(line)
        self.pids = {node["id"]: node["pid"] for node in self.ready["nodes"]}
        self.is_single = len(self.pids) == 1
        self.probes = [node["probes"].removeprefix("http://") for node in self.ready["nodes"]]

    def spawn(self, command, environment=None, **options):
        with self.folder.with_suffix(".log").open("a") as log:
            options = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log} | options
            self.children.append(subprocess.Popen(command, env=ENVIRONMENT | (environment or {}), **options))
        return self.children[-1]

    def close(self):
        self.ending.set()
        self.resume()
        for child in self.children:
            child.terminate()

    def wait(self):
        for child in self.children:
            child.wait(60)

    def stop(self, node, how=signal.SIGKILL):
        pid = self.pids.pop(node)
        os.kill(pid, how)
        for child in self.children:
            if child.pid == pid:
                child.wait(60)
        until(f"node {node} ends", lambda: not Path(f"/proc/{pid}").exists())

    def start(self, node, *options, environment=None):
        command = [self.program, "node", "--config", self.ready["nodes"][node - 1]["config"], "--exit-with-stdin"]
        self.pids[node] = self.spawn([*command, *options], environment).pid

    def restart(self, node, *options, environment=None):
        # Without another node this is an outage, whose failed calls would fire an alert of their own.
        if self.is_single:
            self.serving.clear()
        self.stop(node, signal.SIGTERM)
        self.start(node, *options, environment=environment)
        until(f"node {node} is ready", lambda: request(f"http://{self.probes[node - 1]}/readyz")[0] == 200)
        if self.is_single:
            # A load balancer refuses connections until its health checks have noticed the end of the outage.
            until("clients are served", lambda: request(f"{self.front}/readyz")[0] == 200)
        self.serving.set()

    def pause(self, pid):
        self.paused.add(pid)
        os.kill(pid, signal.SIGSTOP)

    def resume(self):
        while self.paused:
            os.kill(self.paused.pop(), signal.SIGCONT)

    def shell(self, script):
        """The output of a script that may call `wardlock`."""
        environment = ENVIRONMENT | {"WARDLOCK_SERVER": self.url, "PATH": f"{self.program.parent}:{ENVIRONMENT['PATH']}"}
        return subprocess.run(script, shell=True, env=environment, capture_output=True, text=True, timeout=60).stdout

    def command(self, *words):
        return self.shell(shlex.join(["wardlock", *map(str, words)]))

    def call(self, path, body=None, method=None, seconds=20):
        status, text = request(f"{self.front}/api/v1{path}", body, method, {"X-Wardlock-Timeout": str(seconds)})
        assert 200 <= status < 300, f"{path}: {status} {text}"
        return json.loads(text)

    def session(self, ttl=600):
        return self.call("/sessions", {"clientId": "test", "ttl": ttl})["sessionId"]

    def fill_memory(self, session):
        """Takes locks until a budget of 8 MiB refuses them, and returns the number of its HTTP calls."""
        for calls, first in enumerate(range(0, 4_000, 16), 1):
            locks = [{"lockName": f"n{first + n}"} for n in range(16)]
            body = {"sessionId": session, "locks": locks, "metadata": {"trace": "x" * 3_800}}
            if request(f"{self.front}/api/v1/locks:acquire", body)[0] == 429:
                return calls
        raise AssertionError("the memory budget is not reached")

    def repeat(self, pause, action):
        """Calls `action` with a rising number until the cluster ends. Calls may fail, since there are faults."""

        def run():
            for number in range(10_000):
                self.serving.wait()
                with contextlib.suppress(Exception):
                    action(number)
                if self.ending.wait(pause):
                    break

        threading.Thread(target=run, daemon=True).start()
