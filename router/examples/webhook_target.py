"""A webhook target that verifies each delivery. Usage: python3 webhook_target.py PORT SECRET"""

import hashlib
import hmac
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

MAX_AGE_SECONDS = 300


def is_genuine(secret: bytes, signature: str, body: bytes) -> bool:
    """Whether the header `Wardlock-Signature` is recent, and signs this body."""
    timestamp, _, digest = signature.removeprefix("t=").partition(",v1=")
    expected = hmac.new(secret, timestamp.encode() + b"." + body, hashlib.sha256).hexdigest()
    if not hmac.compare_digest(digest.encode(), expected.encode()):
        return False
    return abs(time.time() - int(timestamp)) < MAX_AGE_SECONDS


class Target(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        signature = self.headers.get("Wardlock-Signature", "")
        self.send_response(204 if is_genuine(sys.argv[2].encode(), signature, body) else 403)
        self.end_headers()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    HTTPServer(("127.0.0.1", int(sys.argv[1])), Target).serve_forever()
