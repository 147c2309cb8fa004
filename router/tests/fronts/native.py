"""Holds any number of native locks or leaderships over HTTP, with a session for each. locker.py has the protocol."""

import json
import sys
import urllib.request
from http.client import HTTPException
from typing import Any
from urllib.parse import quote


def call(port: int, path: str, method: str | None = None, **fields: object) -> Any:
    """By default a POST of the fields, or a GET if there are none. Raises `OSError` unless it succeeds."""
    body = json.dumps(fields).encode() if fields else None
    request = urllib.request.Request(f"http://127.0.0.1:{port}/api/v1/{path}", body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)
    except HTTPException as error:
        raise ConnectionError(error) from error


def main(is_election: bool, port: int) -> None:
    held: dict[str, tuple[str, str]] = {}

    def lock(name: str, millis: str) -> str:
        session = call(port, "sessions", clientId="native", ttl=f"{millis}ms")["sessionId"]
        if is_election:
            grant = call(port, f"leader/election/{name}", sessionId=session, candidateId="native", wait="200ms")
            if not grant["isLeader"]:
                return "no, another candidate leads"
        else:
            grant = call(port, f"locks/{name}/acquire", sessionId=session, wait="200ms")
        held[name] = session, grant["lockId"]
        return f"yes token={grant['fencingToken']}"

    def extend(name: str, millis: str) -> str:
        session, grant = held[name]
        call(port, f"sessions/{session}/keepalive", "POST")
        if is_election:
            call(port, f"leader/{name}/proclaim", lockId=grant, value=millis)
        else:
            call(port, f"locks/{name}/renew", lockId=grant, timeout=f"{millis}ms")
        return "yes"

    def unlock(name: str, _: str) -> str:
        call(port, f"leader/{name}/resign" if is_election else f"locks/{name}/release", lockId=held.pop(name)[1])
        return "yes"

    for line in sys.stdin:
        verb, key, millis = line.split()
        try:
            print({"lock": lock, "extend": extend, "unlock": unlock}[verb](quote(key, safe=""), millis), flush=True)
        except OSError as error:
            print("no", repr(error), flush=True)


if __name__ == "__main__":
    main(sys.argv[1] == "election", int(sys.argv[2]))
