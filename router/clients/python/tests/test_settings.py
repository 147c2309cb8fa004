"""Addresses, proxies and certificate files. The shared suite connects with them, too."""

import ssl
import subprocess
from pathlib import Path

import pytest

from wardlock import TLSError
from wardlock._certs import load_certs
from wardlock._settings import parse_gateways


@pytest.fixture(autouse=True)
def _no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "http_proxy", "https_proxy", "no_proxy", "wardlock_server":
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.mark.parametrize(
    ("addresses", "urls"),
    [
        (" , ", ["ws://127.0.0.1:7400/api/v1/socket"]),
        ("HTTPS://a/api/v1//, http://[::1]:1/wl/,", ["wss://a/api/v1/socket", "ws://[::1]:1/wl/api/v1/socket"]),
    ],
)
def test_addresses(addresses: str, urls: list[str]) -> None:
    assert [gateway.socket_url for gateway in parse_gateways(addresses).values()] == urls


@pytest.mark.parametrize("address", ["http://a#b", "http://a?", "http://a:65536", "http://a b", "http://:secret@a"])
def test_wrong_addresses(address: str) -> None:
    with pytest.raises(ValueError, match="is not the URL of a gateway") as failure:
        parse_gateways(address)
    assert "secret" not in str(failure.value)


@pytest.mark.parametrize(
    ("variables", "proxy"),
    [
        ({"HTTPS_PROXY": "p:1"}, None),
        ({"HTTP_PROXY": " ", "http_proxy": "p:1"}, "http://p:1"),
        ({"HTTP_PROXY": "p:1", "REQUEST_METHOD": "GET"}, None),
        ({"HTTP_PROXY": "p:1", "NO_PROXY": "x, *"}, None),
        ({"HTTP_PROXY": "p:1", "NO_PROXY": "x, EXAMPLE.test"}, None),
        ({"HTTP_PROXY": "p:1", "NO_PROXY": ".wl.example.test"}, "http://p:1"),
    ],
)
def test_proxies(variables: dict[str, str], proxy: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert [gateway.proxy for gateway in parse_gateways("http://wl.example.test").values()] == [proxy]


def test_certificate_files(tmp_path: Path, wardlock_binary: str) -> None:
    for directory in "ab":
        subprocess.run([wardlock_binary, "certs", "--dir", tmp_path / directory, "--client"], check=True)
    ca, certificate, key = (tmp_path / "a" / name for name in ("ca.pem", "client.pem", "client.key"))
    ca.write_text(ca.read_text().strip() + (tmp_path / "b/ca.pem").read_text(), "utf-16", newline="\r\n")
    certificate.write_bytes(ssl.PEM_cert_to_DER_cert(certificate.read_text()))
    key.write_bytes(ssl.PEM_cert_to_DER_cert(key.read_text().replace("PRIVATE KEY", "CERTIFICATE")))
    assert len(load_certs(ca.parent).get_ca_certs()) == 2
    for file in key, ca:
        file.write_bytes(b"")
        with pytest.raises(TLSError, match=file.name):
            load_certs(ca.parent)
