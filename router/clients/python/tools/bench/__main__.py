"""Measures the workload of each line of stdin, and prints its figures."""

import argparse
import json
import sys

from . import with_etcd, with_wardlock
from .measure import measure
from .workload import Workload

SYSTEMS = {"wardlock": with_wardlock, "etcd": with_etcd}


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    parser.add_argument("system", choices=SYSTEMS)
    parser.add_argument("address", help="HOST:PORT")
    args = parser.parse_args()
    system = SYSTEMS[args.system]
    for line in sys.stdin:
        feature, callers, count, size, seconds = line.split()
        workload = Workload(feature, int(callers), int(count), int(size))
        with system.connect(args.address, workload) as features:
            figures = measure(features.prepare(), workload.callers, float(seconds))
        print(json.dumps({"library": system.LIBRARY, **figures}), flush=True)


main()
