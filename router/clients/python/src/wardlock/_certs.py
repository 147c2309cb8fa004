"""Loads certificates and keys as tools and editors save them: PEM in UTF-8 or UTF-16, or DER."""

import base64
import contextlib
import ssl
import tempfile
from collections.abc import Iterator
from pathlib import Path

from ._errors import TLSError

_BEGIN = b"-----BEGIN "
_NOT_TEXT = bytes([0, *range(128, 256)])
_KEY_LABELS = (b"PRIVATE KEY", b"RSA PRIVATE KEY", b"EC PRIVATE KEY")
"""Those of PKCS#8, PKCS#1 and SEC1. DER does not say which one it is."""


def load_certs(directory: Path) -> ssl.SSLContext:
    """Return a context that trusts each certificate in `ca.pem`, and presents `client.pem` if that exists."""
    authorities, certificate, key = (directory / name for name in ("ca.pem", "client.pem", "client.key"))
    try:
        context = ssl.create_default_context(cadata=_read_pem(authorities, b"CERTIFICATE").decode())
    except OSError as error:
        raise TLSError(f"cannot load {authorities}: {error}") from error
    # The nodes and the other clients accept a CA without `keyUsage`, which is what `openssl req -x509` makes.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    try:
        if certificate.exists():
            _load_identity(context, certificate, key)
    except OSError as error:
        raise TLSError(f"cannot load {certificate} with {key.name}: {error}") from error
    return context


def _load_identity(context: ssl.SSLContext, certificate: Path, key: Path) -> None:
    errors: list[ssl.SSLError] = []
    with _as_file(certificate, _read_pem(certificate, b"CERTIFICATE")) as certificate_file:
        for pem in dict.fromkeys(_read_pem(key, label) for label in _KEY_LABELS):
            try:
                with _as_file(key, pem) as key_file:
                    context.load_cert_chain(certificate_file, key_file, password="")  # Never prompt for one.
                return
            except ssl.SSLError as error:
                errors.append(error)
    raise errors[0]


def _read_pem(file: Path, label: bytes) -> bytes:
    """Return the file's content in the form that OpenSSL expects. `label` says what it has if it is DER."""
    content = file.read_bytes()
    text = content.translate(None, _NOT_TEXT)  # PEM is ASCII, so this drops byte order marks and decodes UTF-16.
    if _BEGIN not in text:
        return b"%b%b-----\n%b-----END %b-----\n" % (_BEGIN, label, base64.encodebytes(content), label)
    lines = map(bytes.strip, text.replace(_BEGIN, b"\n" + _BEGIN).splitlines())
    return b"".join(line + b"\n" for line in lines if line)


@contextlib.contextmanager
def _as_file(original: Path, pem: bytes) -> Iterator[Path]:
    """Give a file with `pem`, because `ssl` takes an identity only from files. Only this user can read a copy."""
    if original.read_bytes().replace(b"\r\n", b"\n").rstrip() == pem.rstrip():
        yield original
        return
    with tempfile.NamedTemporaryFile(delete_on_close=False) as copy:
        copy.write(pem)
        copy.close()
        yield Path(copy.name)
