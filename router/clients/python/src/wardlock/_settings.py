"""The settings of a client's connections, and their defaults from the environment."""

import json
import os
import re
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from ._certs import load_certs
from ._errors import AuthError
from ._proxy import proxy_for

StrPath = str | os.PathLike[str]

DEFAULT_ADDRESS = "http://127.0.0.1:7400"


def variable(name: str) -> str | None:
    """Return an environment variable without the white space around it. An empty one counts as unset."""
    return os.environ.get(name, "").strip() or None


@dataclass(frozen=True, repr=False)
class Gateway:
    """The way to one address."""

    host: str
    port: int
    is_secure: bool
    socket_url: str
    proxy: str | None


@dataclass(frozen=True, repr=False)
class Settings:
    """The gateways, the credentials, and the limit for closing."""

    gateways: dict[str, Gateway]
    """By address, in the listed order."""
    certs: StrPath | ssl.SSLContext | None
    token: str | Callable[[], str] | None
    token_file: StrPath | None
    stop_timeout: float
    """The seconds for which a close waits for functions that have not ended (rule 9)."""
    in_order: bool

    @property
    def addresses(self) -> list[str]:
        return list(self.gateways)

    def tls(self) -> ssl.SSLContext:
        if isinstance(self.certs, ssl.SSLContext):
            return self.certs
        return ssl.create_default_context() if self.certs is None else load_certs(Path(self.certs))

    def headers(self) -> dict[str, str]:
        try:
            if self.token is not None:
                token = (self.token() if callable(self.token) else self.token).strip()
            elif self.token_file is not None:
                content = Path(self.token_file).read_bytes()
                token = content.decode(json.detect_encoding(content)).strip()
            else:
                return {}
        except Exception as error:
            raise AuthError(f"cannot read the token: {error}") from error
        if not (token and token.isascii() and token.isprintable()):
            raise AuthError("the token is empty, or is not one line of ASCII")
        return {"Authorization": f"Bearer {token}"}


def parse_gateways(addresses: str | Sequence[str] | None) -> dict[str, Gateway]:
    """Parse the argument `addresses`, or its default if it has none."""
    listed = _split(addresses) or _split(variable("WARDLOCK_SERVER")) or [DEFAULT_ADDRESS]
    return {address: _parse_gateway(address) for address in listed}


def in_order_by_environment() -> bool:
    """Return the default of the setting `in_order`."""
    value = variable("WARDLOCK_SERVER_ORDER") or "random"
    if value.lower() not in ("random", "listed"):
        raise ValueError(f"WARDLOCK_SERVER_ORDER must be 'random' or 'listed', not {value!r}")
    return value.lower() == "listed"


def _split(addresses: str | Sequence[str] | None) -> list[str]:
    text = addresses if isinstance(addresses, str) else ",".join(addresses or ())
    return [address for item in text.split(",") if (address := item.strip())]


def _parse_gateway(address: str) -> Gateway:
    try:
        url = urlsplit(address)
        host, port = url.hostname, url.port
    except ValueError:
        raise _invalid(address) from None
    if url.scheme not in ("http", "https") or not host or port == 0 or "@" in url.netloc:
        raise _invalid(address)
    if re.search(r"[?#\s]", address):  # The parser hides an empty query, and accepts white space in a host name.
        raise _invalid(address)
    is_secure = url.scheme == "https"
    port = port or (443 if is_secure else 80)
    prefix = url.path.rstrip("/").removesuffix("/api/v1")
    socket_url = f"{'wss' if is_secure else 'ws'}://{url.netloc}{prefix}/api/v1/socket"
    return Gateway(host, port, is_secure, socket_url, proxy_for(url.scheme, host, port))


def _invalid(address: str) -> ValueError:
    without_password = re.sub(r"//.*@", "//…@", address)
    return ValueError(f"{without_password!r} is not the URL of a gateway, such as 'https://wl1.example.net:7400'")
