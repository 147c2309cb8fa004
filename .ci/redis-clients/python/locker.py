"""Takes locks with redis-py. The protocol is described in ../lockers.py."""

import sys

import redis


def main() -> None:
    client = redis.Redis(host="127.0.0.1", port=int(sys.argv[1]))
    lock = client.lock("unused")
    for line in sys.stdin:
        verb, key, millis = line.split()
        try:
            if verb == "lock":
                lock = client.lock(key, timeout=int(millis) / 1000)
                done = lock.acquire(blocking=False)
            elif verb == "extend":
                done = lock.extend(int(millis) / 1000, replace_ttl=True)
            else:
                lock.release()
                done = True
            print("yes" if done else "no", flush=True)
        except redis.RedisError as error:
            print("no", repr(str(error)), flush=True)


if __name__ == "__main__":
    main()
