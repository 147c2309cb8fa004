"""Uses the lock of PyPI's etcd3. The protocol is described in ../lockers.py."""

import os
import sys

import etcd3  # type: ignore[import-not-found]
import grpc  # type: ignore[import-untyped]

WAITS = {"lock": 0.5, "wait": 90}


def main() -> None:
    token = os.environ.get("LOCKER_TOKEN")
    login = {"user": "ci", "password": token, "ca_cert": os.environ["LOCKER_CA"]} if token else {}
    client = etcd3.client("localhost", int(sys.argv[1]), timeout=30, **login)
    # Without its `/locks/`, the library contends for the names of the other programs.
    etcd3.Lock.lock_prefix = ""
    held = {}
    for line in sys.stdin:
        verb, key, millis = line.split()
        try:
            if verb in WAITS:
                held[key] = client.lock(key, int(millis) // 1000)
                done = held[key].acquire(WAITS[verb])
            elif verb == "extend":
                done = held[key].refresh()[0].TTL > 0 and held[key].is_acquired()
            elif verb == "unlock":
                done = held.pop(key).release()
            else:
                done = client.put(key, "value")
            print("yes" if done else "no", flush=True)
        except (etcd3.Etcd3Exception, grpc.RpcError) as error:
            print("no", repr(str(error)), flush=True)
        except AttributeError as error:
            # If its connection breaks during a wait, the library takes the error for a response.
            if not isinstance(error.obj, grpc.RpcError):
                raise
            print("no", repr(str(error.obj)), flush=True)


if __name__ == "__main__":
    main()
