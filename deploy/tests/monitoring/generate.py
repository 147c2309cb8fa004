"""An open loop for the protocols that `wardlock-loadtest` does not speak. Prints the result and time of each call as JSON.

    generate.py PROTOCOL ADDRESS RATE SECONDS
"""

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import dns.exception
import dns.message
import dns.query
import dns.rcode
import grpc
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

TIMEOUT = 20
THREADS = 500


def over_redis(address):
    client = redis.Redis.from_url(address, socket_timeout=TIMEOUT, max_connections=THREADS, retry=Retry(NoBackoff(), 0))
    return lambda turn: client.get(f"r/{turn}") if turn % 5 else client.set(f"r/{turn}", "1", nx=True, px=60_000)


def over_etcd(address):
    channel = grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)])
    grpc.channel_ready_future(channel).result(TIMEOUT)
    grant = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
    # Field 1 is the TTL, of 120 seconds.
    return lambda _: grant(bytes([8, 120]), timeout=TIMEOUT)


def over_dns(address):
    host, port = address.split(":")

    def look_up(turn):
        answer = dns.query.udp(dns.message.make_query(f"s{turn}.service.wardlock", "A"), host, TIMEOUT, int(port))
        if answer.rcode() != dns.rcode.NXDOMAIN:
            raise dns.exception.DNSException(answer.rcode())

    return look_up


def main(protocol, address, rate, seconds):
    call = {"redis": over_redis, "etcd": over_etcd, "dns": over_dns}[protocol](address)

    def timed(turn):
        began = time.monotonic()
        try:
            call(turn)
        except (redis.RedisError, grpc.RpcError, dns.exception.DNSException):
            return False, time.monotonic() - began
        return True, time.monotonic() - began

    with ThreadPoolExecutor(THREADS) as threads:
        began, calls = time.monotonic(), []
        for turn in range(int(rate) * int(seconds)):
            time.sleep(max(0, began + turn / int(rate) - time.monotonic()))
            calls.append(threads.submit(timed, turn))
    print(json.dumps([each.result() for each in calls]))


main(*sys.argv[1:])
