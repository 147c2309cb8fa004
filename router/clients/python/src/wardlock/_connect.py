"""Opens one WebSocket."""

import asyncio
import json
import logging
import socket
import ssl
from collections.abc import Callable, Coroutine
from typing import Any, cast

from websockets.asyncio.client import connect
from websockets.exceptions import InvalidMessage, InvalidStatus
from websockets.http11 import Response

from ._errors import Error, NoSocket, TLSError, Unavailable, from_problem
from ._loop import Loop
from ._order import Order
from ._settings import Gateway, Settings
from ._socket import CLOSE_TIMEOUT, Connection
from ._threads import original

ATTEMPT_DELAY = 0.25
"""The head start of one address of a host over the next, as in RFC 8305."""
USER_AGENT = "wardlock-python"
FEATURES = {"Wardlock-Features": "move"}
"""It lets the gateway ask the client to move to another connection."""

_no_log = logging.Logger("websockets")
_no_log.disabled = True  # The library would log in the I/O thread, and with the token.


class _Connect(connect):
    def process_redirect(self, exc: Exception) -> Exception:
        """Follow no redirect, so that the token goes only to the configured addresses."""
        return exc


async def open_socket(settings: Settings, address: str, timeout: float, order: Order) -> Connection:
    """Connect with freshly read credentials, to any IP address of the gateway.

    Only `Unavailable` means that a retry may help.
    """
    gateway = settings.gateways[address]
    tls, headers = await asyncio.to_thread(lambda: (settings.tls() if gateway.is_secure else None, settings.headers()))
    loop = cast(Loop, asyncio.get_running_loop())
    # A proxy resolves the name itself.
    hosts = [""] if gateway.proxy else await _resolve(loop, address, gateway, timeout)
    target = f"{address} through the environment's proxy (see NO_PROXY)" if gateway.proxy else address

    async def attempt(host: str) -> Connection:
        route: dict[str, Any] = {"host": host} if host else {}
        try:
            opened = await _Connect(
                gateway.socket_url,
                proxy=gateway.proxy,
                create_connection=Connection,
                ssl=tls,
                additional_headers=headers | FEATURES,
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
        connection.address, connection.host = address, host
        return connection

    if connection := await _race(loop, attempt, order.hosts(address, hosts), timeout):
        return connection
    raise Unavailable(f"cannot connect to {target}: timed out")


async def _resolve(loop: Loop, address: str, gateway: Gateway, timeout: float) -> list[str]:
    """Return the IP addresses of a gateway."""
    look_up = original("socket", "getaddrinfo")
    lookup = loop.run_in_executor(None, look_up, gateway.host, gateway.port, 0, socket.SOCK_STREAM)
    try:
        await loop.wait_any([lookup], timeout)
        if lookup.cancel():
            raise TimeoutError
        found = lookup.result()
    except Exception as error:
        raise Unavailable(f"cannot connect to {address}: {str(error) or 'the name lookup timed out'}") from error
    hosts = (f"{host}%{rest[-1]}" if rest and rest[-1] else host for *_, (host, _, *rest) in found)
    return list(dict.fromkeys(hosts))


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
