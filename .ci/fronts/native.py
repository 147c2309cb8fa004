"""Takes any number of native locks over HTTP. The protocol is described in locker.py."""

import json
import sys
import urllib.request
from http.client import HTTPException
from typing import Any
from urllib.parse import quote


def call(port: int, path: str, **fields: object) -> Any:
    """A POST of the fields, or a GET if there are none. Raises `OSError` unless it succeeds."""
    body = json.dumps(fields).encode() if fields else None
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/{path}", body, timeout=60) as response:
            return json.load(response)
    except HTTPException as error:
        raise ConnectionError(error) from error


def main(port: int) -> None:
    session, ids = None, {}
    for line in sys.stdin:
        verb, key, millis = line.split()
        path, lease, answer = f"locks/{quote(key, safe='')}", f"{millis}ms", "yes"
        try:
            session = session or call(port, "sessions", clientId="native", ttl="24h")["sessionId"]
            if verb == "lock":
                grant = call(port, f"{path}/acquire", sessionId=session, timeout=lease, wait="200ms")
                ids[key], answer = grant["lockId"], f"yes token={grant['fencingToken']}"
            elif verb == "extend":
                call(port, f"{path}/renew", lockId=ids[key], timeout=lease)
            else:
                call(port, f"{path}/release", lockId=ids.pop(key))
        except OSError as error:
            answer = f"no {error!r}"
        print(answer, flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
