"""Threads of the operating system, also where gevent or eventlet has replaced them with greenlets.

The client's event loop cannot be a greenlet: asyncio would take all other greenlets of the thread for its tasks, and a
greenlet that computes would stop the keep-alives. A caller that is a greenlet must still let the others run.

Nothing here takes a lock that its caller may hold, so it is safe in signal handlers and finalizers.
"""

import contextlib
import os
import sys
import threading
from collections import deque
from collections.abc import Callable
from typing import Any

Callback = Callable[[], object]

DRAIN_BATCH = 256
"""The maximum number of callbacks in one turn of a loop, so that a burst of calls delays no keep-alive."""


def _gevent() -> Any:
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and getattr(monkey, "saved", None) else None


def _eventlet() -> Any:
    patcher = sys.modules.get("eventlet.patcher")
    return sys.modules["eventlet"] if patcher and getattr(patcher, "already_patched", None) else None


def original(module: str, name: str) -> Any:
    """Return an attribute of an imported standard module as it was before any monkey patching."""
    if gevent := _gevent():
        return gevent.monkey.get_original(module, name)
    eventlet = _eventlet()
    return getattr(eventlet.patcher.original(module) if eventlet else sys.modules[module], name)


local = original("_thread", "_local")()
new_lock: Callable[[], threading.Lock] = original("_thread", "allocate_lock")
_start_new_thread = original("_thread", "start_new_thread")
_forks: list[None] = []
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))


def process() -> tuple[int, int]:
    """Identify this process. uWSGI forks without Python's hooks, and a process id can be used again."""
    return os.getpid(), len(_forks)


def start_thread(name: str, function: Callback) -> None:
    """Start a daemon thread. Unlike `Thread.start` this does not wait for it, where a finalizer could wait for us."""

    def run() -> None:
        if not (_gevent() or _eventlet()):
            with contextlib.suppress(RuntimeError):
                threading.Thread(target=function, name=name, daemon=True).start()
                return
        function()
        # A patched socket gives its thread a hub, which has open files.
        if gevent := _gevent():
            gevent.get_hub().destroy(destroy_loop=True)

    _start_new_thread(run, ())


def user_thread_starter() -> Callable[[str, Callback], None]:
    """Return a `start_thread` for the application's code. With eventlet, its locks work only in the calling thread."""
    if eventlet := _eventlet():
        mailbox = _eventlet_mailbox(eventlet)
        return lambda _, function: mailbox.post(lambda: eventlet.spawn_n(function))
    return start_thread


def new_signal() -> tuple[Callable[..., object], Callback]:
    """Return `wait(timeout=…)` for the caller, and the function with which any thread ends that wait, once."""
    # A hub runs signal handlers and finalizers, too, and cannot yield to itself.
    if "gevent" in sys.modules and (gevent := _gevent()) and (hub := gevent.get_hub()) is not gevent.getcurrent():
        event = sys.modules["gevent.event"].Event()
        return event.wait, lambda: hub.loop and hub.loop.run_callback_threadsafe(event.set)
    eventlet = "eventlet" in sys.modules and _eventlet()
    if eventlet and eventlet.hubs.get_hub().greenlet is not eventlet.getcurrent():
        semaphore, mailbox = eventlet.Semaphore(0), _eventlet_mailbox(eventlet)
        return semaphore.acquire, lambda: mailbox.post(semaphore.release)
    lock = new_lock()
    lock.acquire()
    return lock.acquire, lock.release


class Mailbox:
    """Passes callbacks to a loop from any thread. A burst wakes the loop once, so calls travel together."""

    def __init__(self, schedule: Callable[[Callback], object]) -> None:
        self._schedule = schedule
        self.callbacks: deque[Callback] = deque()
        self._turn, self._woken_in = 0, -1

    def post(self, callback: Callback) -> None:
        self.callbacks.append(callback)
        self._wake()

    def drain(self) -> None:
        self._turn += 1
        try:
            for _ in range(min(len(self.callbacks), DRAIN_BATCH)):
                self.callbacks.popleft()()
        finally:
            if self.callbacks:
                self._wake()

    def _wake(self) -> None:
        if self._woken_in != (turn := self._turn):
            self._schedule(self.drain)
            # This comes last, so that a signal handler never relies on a wake-up that it has interrupted.
            self._woken_in = turn


def _eventlet_mailbox(eventlet: Any) -> Mailbox:
    """Return the mailbox of this thread's hub, which other threads can wake only through a socket."""
    owner = process(), eventlet.hubs.get_hub()
    if getattr(local, "hub", None) != owner:
        reader, writer = original("socket", "socketpair")()
        eventlet.hubs.notify_opened(reader.fileno())
        created = Mailbox(lambda _: writer.send(b"."))

        def serve() -> None:
            while True:
                eventlet.hubs.trampoline(reader, read=True)
                if process() != owner[0]:
                    return
                reader.recv(4096)
                created.drain()

        eventlet.spawn_n(serve)
        local.hub_mailbox, local.hub = created, owner
    mailbox: Mailbox = local.hub_mailbox
    return mailbox
