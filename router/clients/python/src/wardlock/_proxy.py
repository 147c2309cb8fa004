"""The choice of an HTTP proxy by the environment.

The library's own choice differs from that of the other clients: it would send `http://` through `HTTPS_PROXY`, too.
"""

import contextlib
import ipaddress
import os
from urllib.request import proxy_bypass_environment  # type: ignore[attr-defined]

from websockets.exceptions import InvalidProxy
from websockets.proxy import parse_proxy


def proxy_for(scheme: str, host: str, port: int) -> str | None:
    """Return the URL of the proxy for a gateway, or `None` if it is to be reached directly."""
    name = f"{scheme}_proxy"
    if not (proxy := _variable(name)) or _is_loopback(host) or _is_exempt(host, port):
        return None
    proxy = proxy if "://" in proxy else f"http://{proxy}"
    try:
        parse_proxy(proxy)
    except InvalidProxy, ValueError:
        # The value may have a password.
        raise ValueError(f"{name.upper()} is not the URL of a proxy, such as 'http://proxy.example.net:3128'") from None
    return proxy


def _variable(name: str) -> str:
    # Under CGI, any request can set HTTP_PROXY with its header `Proxy`.
    is_forgeable = name == "http_proxy" and "REQUEST_METHOD" in os.environ
    upper = "" if is_forgeable else os.environ.get(name.upper(), "")
    return upper.strip() or os.environ.get(name, "").strip()


def _is_exempt(host: str, port: int) -> bool:
    entries = {entry.strip().strip("[]").lower() for entry in _variable("no_proxy").split(",")}
    entries.discard(f".{host}")  # It stands for the subdomains only.
    return "*" in entries or bool(proxy_bypass_environment(f"{host}:{port}", {"no": ",".join(entries)}))


def _is_loopback(host: str) -> bool:
    with contextlib.suppress(ValueError):
        ip = ipaddress.ip_address(host)
        return ip.is_loopback or ip.is_unspecified
    return host.rstrip(".").rpartition(".")[2] == "localhost"
