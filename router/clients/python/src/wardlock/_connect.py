"""The settings of a connection, and opening one WebSocket with them."""

import asyncio
import contextlib
import ipaddress
import json
import logging
import os
import socket
import ssl
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

from websockets.asyncio.client import connect
from websockets.exceptions import InvalidMessage, InvalidStatus
from websockets.http11 import Response

from ._errors import AuthError, Error, NoSocket, TLSError, Unavailable, from_problem
from ._loop import Loop
from ._order import Order
from ._socket import CLOSE_TIMEOUT, Connection
from ._threads import original

StrPath = str | os.PathLike[str]

ATTEMPT_DELAY = 0.25
"""The head start of one address of a host over the next, as in RFC 8305."""
USER_AGENT = "wardlock-python"
"""It tells the gateway that the client sends its calls again, so the gateway may ask it to reconnect."""

_no_log = logging.Logger("websockets")
_no_log.disabled = True  # The library would log in the I/O thread, and with the token.


@dataclass(frozen=True, repr=False)
class Settings:
    """The gateways, the credentials, and the limit for closing."""

    addresses: Sequence[str]
    certs: StrPath | ssl.SSLContext | None
    token: str | Callable[[], str] | None
    token_file: StrPath | None
    stop_timeout: float = 10
    """The seconds for which a close waits for functions that have not ended (rule 9)."""
    in_order: bool = False

    def __post_init__(self) -> None:
        if not self.addresses:
            raise ValueError("the list of gateway addresses is empty")
        for address in self.addresses:
            url = urlsplit(address)
            if url.scheme not in ("http", "https") or not url.hostname or url.port == 0 or url.query or url.username:
                raise ValueError(f"{address!r} is not the URL of a gateway, such as 'https://wl1.example.net:7400'")

    def tls(self) -> ssl.SSLContext:
        if isinstance(self.certs, ssl.SSLContext):
            return self.certs
        if self.certs is None:
            return ssl.create_default_context()
        directory = Path(self.certs)
        file = directory / "ca.pem"
        try:
            context = ssl.create_default_context(cafile=file)
            if (file := directory / "client.pem").exists():
                context.load_cert_chain(file, directory / "client.key", password="")  # Never prompt for one.
        except OSError as error:
            key = " with client.key" if file.name == "client.pem" else ""
            raise TLSError(f"cannot load {file}{key}: {error}") from error
        return context

    def headers(self) -> dict[str, str]:
        try:
            if self.token is not None:
                token = (self.token() if callable(self.token) else self.token).strip()
            elif self.token_file is not None:
                token = Path(self.token_file).read_text(encoding="utf-8-sig").strip()
            else:
                return {}
        except Exception as error:
            raise AuthError(f"cannot read the token: {error}") from error
        if not (token and token.isascii() and token.isprintable()):
            raise AuthError("the token is empty, or is not one line of ASCII")
        return {"Authorization": f"Bearer {token}"}


class _Connect(connect):
    def process_redirect(self, exc: Exception) -> Exception:
        """Follow no redirect, so that the token goes only to the configured addresses."""
        return exc


async def open_socket(settings: Settings, address: str, timeout: float, order: Order) -> Connection:
    """Connect with freshly read credentials, to any IP address of the gateway.

    Only `Unavailable` means that a retry may help.
    """
    secure = urlsplit(address).scheme == "https"
    tls, headers = await asyncio.to_thread(lambda: (settings.tls() if secure else None, settings.headers()))
    loop = cast(Loop, asyncio.get_running_loop())
    hosts = await _resolve(loop, address, timeout)
    target = address if hosts else f"{address} through the environment's proxy (see no_proxy)"

    async def attempt(host: str) -> Connection:
        route: dict[str, Any] = {"host": host, "proxy": None} if host else {}
        try:
            opened = await _Connect(
                f"ws{address[4:].rstrip('/').removesuffix('/api/v1')}/api/v1/socket",
                create_connection=Connection,
                ssl=tls,
                additional_headers=headers,
                user_agent_header=USER_AGENT,
                compression=None,
                open_timeout=None,
                ping_interval=None,
                close_timeout=CLOSE_TIMEOUT,
                max_size=64 << 20,
                logger=_no_log,
                **route,
            )
        except InvalidStatus as error:
            raise _refusal(address, error.response) from None
        except Exception as error:
            if isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLEOFError):
                raise TLSError(f"TLS with {target} failed: {error}") from error
            hint = "; if the gateway uses TLS, use https://" if isinstance(error, InvalidMessage) and not tls else ""
            raise Unavailable(f"cannot connect to {target}: {str(error) or 'timed out'}{hint}") from error
        connection = cast(Connection, opened)
        connection.host = host
        return connection

    if connection := await _race(loop, attempt, order.hosts(address, hosts) or [""], timeout):
        return connection
    raise Unavailable(f"cannot connect to {target}: timed out")


async def _resolve(loop: Loop, address: str, timeout: float) -> list[str]:
    """Return the IP addresses of a gateway, or none if it is to be reached through a proxy."""
    url = urlsplit(address)
    name = url.hostname or ""
    port, schemes = (
        (443, {"wss", "socks", "https"}) if url.scheme == "https" else (80, {"ws", "socks", "https", "http"})
    )
    port = url.port or port
    proxied = not _is_loopback(name) and schemes & getproxies().keys() and not proxy_bypass(f"{name}:{port}")
    lookup = loop.run_in_executor(None, original("socket", "getaddrinfo"), name, port, 0, socket.SOCK_STREAM)
    try:
        # Behind a proxy, only the proxy may be able to resolve the name.
        await loop.wait_any([lookup], ATTEMPT_DELAY if proxied else timeout)
        if lookup.cancel():
            raise TimeoutError
        found = lookup.result()
    except Exception as error:
        if proxied:
            return []
        raise Unavailable(f"cannot connect to {address}: {str(error) or 'the name lookup timed out'}") from error
    hosts = [f"{host}%{rest[-1]}" if rest and rest[-1] else host for *_, (host, _, *rest) in found]
    return [host for host in dict.fromkeys(hosts) if not proxied or _is_loopback(host)]


def _is_loopback(host: str) -> bool:
    with contextlib.suppress(ValueError):
        ip = ipaddress.ip_address(host.removeprefix("::ffff:"))
        return ip.is_loopback or ip.is_unspecified
    return host.rstrip(".").rpartition(".")[2] == "localhost"


async def _race(
    loop: Loop, attempt: Callable[[str], Coroutine[Any, Any, Connection]], hosts: list[str], timeout: float
) -> Connection | None:
    """Return the first connection whose handshake is complete. A stalled gateway still accepts TCP connections."""
    running: set[asyncio.Task[Connection]] = set()
    errors: list[BaseException] = []
    delay = min(ATTEMPT_DELAY, 2 * ATTEMPT_DELAY / len(hosts))
    try:
        while hosts or running:
            if hosts:
                running.add(asyncio.create_task(attempt(hosts.pop(0))))
            await loop.wait_any(running, delay if hosts else timeout)
            if not (done := [task for task in running if task.done()]) and not hosts:
                return None
            for task in done:
                running.remove(task)
                if (error := task.exception()) is None:
                    return task.result()
                errors.append(error)
    finally:
        for task in running:
            if not task.cancel() and not task.exception():
                task.result().transport.abort()
    # A gateway's refusal says more than a closed port, such as that of `localhost` on IPv6.
    raise min(errors, key=lambda error: isinstance(error, Unavailable))


def _refusal(address: str, response: Response) -> Error:
    status = response.status_code
    try:
        problem = dict(json.loads(response.body or b""))
    except ValueError, TypeError:
        problem = {"detail": f"status {status}"}
    if status in (401, 403):
        return from_problem(status, {"code": "unauthenticated", **problem}, address)
    if status == 429 or status >= 500:
        return Unavailable(f"{address} is unavailable: {problem.get('detail', status)}")
    return NoSocket(
        f"{address} has no WebSocket API (status {status}): either it is not a Wardlock gateway, "
        "or a proxy does not pass WebSockets"
    )
