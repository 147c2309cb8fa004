"""The settings of a connection, and opening one WebSocket with them."""

import asyncio
import json
import os
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import InvalidMessage, InvalidStatus
from websockets.http11 import Response

from ._errors import AuthError, Error, NoSocket, TLSError, Unavailable, from_problem

StrPath = str | os.PathLike[str]

PING_INTERVAL = 4
"""Pings reveal a silent connection to a client that only watches, and so sends no keep-alives."""


@dataclass(frozen=True, repr=False)
class Settings:
    """The gateways and the credentials."""

    addresses: Sequence[str]
    certs: StrPath | ssl.SSLContext | None
    token: str | Callable[[], str] | None
    token_file: StrPath | None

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


class _Connection(ClientConnection):
    def connection_lost(self, exc: Exception | None) -> None:
        """Keep the alert with which TLS 1.3 rejects a client certificate. It arrives in place of the response."""
        super().connection_lost(exc)
        if self.protocol.handshake_exc and isinstance(exc, ssl.SSLError):
            self.protocol.handshake_exc = exc


class _Connect(connect):
    def process_redirect(self, exc: Exception) -> Exception:
        """Follow no redirect, so that the token goes only to the configured addresses."""
        return exc


async def open_socket(settings: Settings, address: str, timeout: float) -> ClientConnection:
    """Connect with freshly read credentials. Only `Unavailable` means that a retry may help."""
    tls = await asyncio.to_thread(settings.tls) if urlsplit(address).scheme == "https" else None
    headers = await asyncio.to_thread(settings.headers)
    try:
        return await _Connect(
            f"ws{address[4:].rstrip('/').removesuffix('/api/v1')}/api/v1/socket",
            create_connection=_Connection,
            ssl=tls,
            additional_headers=headers,
            compression=None,
            open_timeout=timeout,
            ping_interval=PING_INTERVAL,
            ping_timeout=PING_INTERVAL,
            close_timeout=0.2,
            max_size=64 << 20,
        )
    except InvalidStatus as error:
        raise _refusal(address, error.response) from None
    except Exception as error:
        if isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLEOFError):
            raise TLSError(f"TLS with {address} failed: {error}") from error
        hint = "; if the gateway uses TLS, use https://" if isinstance(error, InvalidMessage) and not tls else ""
        raise Unavailable(f"cannot connect to {address}: {str(error) or 'timed out'}{hint}") from error


def _refusal(address: str, response: Response) -> Error:
    status = response.status_code
    try:
        problem = dict(json.loads(response.body or b""))
    except (ValueError, TypeError):
        problem = {"detail": f"status {status}"}
    if status in (401, 403):
        return from_problem(status, {"code": "unauthenticated", **problem}, address)
    if status == 429 or status >= 500:
        return Unavailable(f"{address} is unavailable: {problem.get('detail', status)}")
    return NoSocket(
        f"{address} has no WebSocket API (status {status}): upgrade the gateway to version 0.2.0 or later, "
        "and let any proxy in front of it pass WebSockets"
    )
