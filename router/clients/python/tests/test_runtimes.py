"""Busy processes, greenlets, application servers, and the examples for frameworks."""

import json
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from support import EXAMPLES, PATIENCE, Python, eventually, output, waiters

from wardlock import Client

long = pytest.mark.long


@long
@pytest.mark.parametrize(("ttl", "call", "total"), [(8, 8 / 50, 8), (18, 1, 36)])
def test_calls_that_hold_the_gil_one_after_the_other(python: Python, ttl: float, call: float, total: float) -> None:
    """The worst case, which a real call meets only on an idle machine: each system call of the client waits for one."""
    script = f"""
import threading, time, wardlock
busy = False
def lose_the_gil(frame, event, function):
    if busy and event in ("c_return", "c_exception") and function.__name__ in ("poll", "send", "recv", "urandom"):
        time.sleep({call})
threading.setprofile(lose_the_gil)
with wardlock.Client(ttl={ttl}) as client, client.lock("busy"):
    busy = True
    time.sleep({total})
    busy = False
print("kept")
"""
    assert output(python("-c", script))[-1] == "kept"


@pytest.mark.parametrize("first", ["", "import wardlock"], ids=["patched first", "imported first"])
@pytest.mark.parametrize(
    "patch", ["gevent.monkey; gevent.monkey.patch_all()", pytest.param("eventlet; eventlet.monkey_patch()", marks=long)]
)
def test_greenlets(python: Python, patch: str, first: str) -> None:
    script = f"""
{first}
import {patch}
import asyncio, gc, os, threading, time, wardlock
def work(client):
    with client.lock("green") as lock:
        log.append(lock.token)
        time.sleep(0.001)
        log.append(lock.token)
def run():
    with wardlock.Client(on_event=events.append) as one, wardlock.Client() as two:
        threads = [threading.Thread(target=work, args=[client]) for client in [one, two] * 5]
        [thread.start() for thread in threads]
        [thread.join() for thread in threads]
        assert asyncio._get_running_loop() is None
log, events = [], []
run()
files = len(os.listdir("/dev/fd"))
for _ in range(5):
    run()
while sum(event.kind == "waited" for event in events) < 30 or len(os.listdir("/dev/fd")) > files:
    time.sleep(0.1)
    gc.collect()
print(len(set(log)), log == sorted(log))
"""
    lines = output(python("-W", "ignore", "-c", script))
    assert lines[-1] == "60 True", lines


@pytest.mark.parametrize(
    "patch", ["gevent.monkey; gevent.monkey.patch_all()", pytest.param("eventlet; eventlet.monkey_patch()", marks=long)]
)
def test_a_full_pipe_does_not_hide_a_loss_from_greenlets(python: Python, patch: str) -> None:
    script = f"""
import contextlib, os
reader, writer = os.pipe()
os.set_blocking(writer, False)
with contextlib.suppress(BlockingIOError):
    while True:
        os.write(writer, bytes(4096))
os.set_blocking(writer, True)
import {patch}
import logging, wardlock
logging.basicConfig(stream=open(writer, "w"), level=logging.INFO)
client = wardlock.Client(on_event=logging.warning)
lock = client.lock("pipe").acquire()
client.call("POST", "/locks/pipe/break", {{"reason": "a test"}})
print(lock.wait_lost(), flush=True)
os._exit(0)
"""
    assert output(python("-W", "ignore", "-c", script))[-1] == "True"


def test_a_fork_without_pythons_hooks(python: Python) -> None:
    script = """
import ctypes, os, sys, wardlock
sys.setswitchinterval(100)  # Such a child must not inherit a request for the GIL.
client = wardlock.Client(ttl=600)
with client.lock("raw-fork") as lock:
    if ctypes.PyDLL(None).fork() == 0:
        print(lock.state, client._runner is not lock._runner)
        os._exit(0)
    os.wait()
"""
    assert output(python("-c", script)) == ["lost True"]


@long
@pytest.mark.parametrize(
    "command",
    [
        "gunicorn --no-control-socket --bind fd://{} --worker-class gevent django_site",
        "gunicorn --no-control-socket --bind fd://{} --threads 4 --preload django_site",
        "uwsgi --http-socket fd://{} --master --die-on-term --processes 3 --module django_site",
    ],
)
def test_example_django(command: str, wardlock_url: str, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    def pay(order: int) -> int:
        with closing(HTTPConnection(*listener.getsockname(), timeout=PATIENCE)) as connection:
            connection.request("POST", f"/orders/{order}/pay")
            return json.load(connection.getresponse())["token"]

    monkeypatch.setenv("WARDLOCK_SERVER", wardlock_url)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        program, *arguments = command.format(listener.fileno()).split()
        arguments = [Path(sys.executable).with_name(program), *arguments]
        with subprocess.Popen(
            arguments, cwd=EXAMPLES, stdin=subprocess.DEVNULL, pass_fds=[listener.fileno()]
        ) as server:
            try:
                with client.lock("orders/1") as lock:
                    waiting = pool.submit(pay, 1)
                    eventually(lambda: waiting.done() or waiters(client, "orders/1") == 1)
                    assert pay(2) < pay(2)
                assert waiting.result() > lock.token
            finally:
                server.terminate()


@long
@pytest.mark.parametrize("pool", ["prefork", "gevent", "eventlet", "threads"])
def test_example_celery(python: Python, pool: str) -> None:
    script = f"""
import celery, faulthandler, signal, sys
from os import write  # before the patch, because eventlet's own refuses two greenlets at once
celery.maybe_patch_concurrency(["celery", "--pool={pool}"])
sys.path.append({str(EXAMPLES)!r})
from celery import signals
from celery_tasks import *
faulthandler.register(signal.SIGALRM, chain=True)
signal.alarm({2 * PATIENCE})
parents = client.lock("feeds/1").acquire()
@signals.worker_init.connect
def send(**_):
    rebuild_index.delay(), import_feed.delay(1), import_feed.delay(2)
@signals.task_postrun.connect
def show(retval, **_):
    write(1, f"result {{retval}}\\n".encode())
app.conf.update(broker_url="memory://", broker_transport_options={{"polling_interval": 0.05}})
app.worker_main(["worker", "--pool={pool}", "--concurrency=2", "--without-mingle", "--without-gossip"])
"""
    worker = python("-c", script)
    try:
        lines, results = [], []
        while len(results) < 3 and (line := worker.stdout.readline()):
            lines.append(line)
            results += line.split()[1:2] if line.startswith("result ") else []
        assert set(results) == {"rebuilt", "skipped", "imported"}, "".join(lines)
    finally:
        worker.terminate()
        output(worker)


def test_example_telemetry(python: Python) -> None:
    lines = output(python(EXAMPLES / "telemetry.py"))
    *spans, report = json.loads("[" + "".join(lines).replace("}{", "},{") + "]")
    (parent,) = (span["context"]["span_id"] for span in spans if span["name"] == "report")
    assert {span["name"] for span in spans if span["parent_id"] == parent} == {"wardlock waited", "wardlock released"}
    metrics = report["resource_metrics"][0]["scope_metrics"][0]["metrics"]
    points = [point["attributes"] for metric in metrics for point in metric["data"]["data_points"]]
    assert {"kind": "connected", "code": ""} in points
    assert {"acquired": True} in points


@long
def test_jupyter(python: Python) -> None:
    script = """
import time, wardlock
from jupyter_client.manager import start_new_kernel
manager, kernel = start_new_kernel()
try:
    run = lambda cell: kernel.execute_interactive(cell, timeout=60)
    run("import wardlock; client = wardlock.Client(); lock = client.lock('cell').acquire()")
    kernel.execute("with client.lock('cell'): pass", stop_on_error=False)
    with wardlock.Client() as client:
        while not client.call("GET", "/locks/cell")["queueLength"]:
            time.sleep(0.05)
    manager.interrupt_kernel()
    print(kernel.get_shell_msg(timeout=60)["content"]["ename"])
    run("lock.release()\\nasync with client.lock('cell') as lock: print(lock.state)")
finally:
    kernel.stop_channels()
    manager.shutdown_kernel()
"""
    assert {"KeyboardInterrupt", "held"} <= set(output(python("-c", script)))
