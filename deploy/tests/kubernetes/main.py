"""Runs steps against one control plane. Start it with `run`, which creates the namespaces."""

import argparse
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

import admission
import backups
import certificates
import disaster
import identities
import ipv6
import lifecycle
import namespaces
import released
import rendering
import rollouts
import zones
from cluster import Cluster
from shell import LOGS, Failure, run

Step = Callable[[Cluster], None]

SHORT: list[Step] = [
    admission.admit_all_features,
    admission.check_manifest,
    rollouts.install,
    certificates.keep_keys_apart,
    identities.lock_as_a_pod,
    rollouts.restart_with_a_pod_down,
]
LONG: list[Step] = [
    admission.refuse_mistakes,
    admission.admit_variants,
    rendering.set_objectives,
    rendering.nest_in_a_parent,
    rendering.store_as_rendered,
    lifecycle.keep_the_shards,
    # One load holds its locks from here to the deletion in `restore_from_s3`.
    released.upgrade_the_chart,
    namespaces.copy_the_namespace,
    lifecycle.refuse_bad_upgrades,
    rollouts.restart,
    rollouts.restart_with_a_pod_down,
    rollouts.drain,
    rollouts.roll_back_a_bad_upgrade,
    rollouts.upgrade_with_a_lost_volume,
    rollouts.scale,
    rollouts.scale_with_faults,
    disaster.restore_from_s3,
    disaster.recover_three_nodes,
    rollouts.sync,
    rollouts.stop_and_start,
    certificates.renew_and_rotate,
    admission.change_storage,
    zones.lose_a_zone,
    lifecycle.reinstall,
    disaster.recover_a_lost_majority,
    identities.lock_through_routers,
    namespaces.publish_two_cas,
    backups.restore_from_a_claim,
    certificates.use_cert_manager,
    certificates.use_own_secret,
    ipv6.run_on_ipv6,
]


def main() -> None:
    steps = {step.__name__: step for step in SHORT + LONG + [ipv6.serve_each_family]}
    parser = argparse.ArgumentParser(prog="deploy/tests/kubernetes/run")
    parser.add_argument("binary", type=binary)
    parser.add_argument("--long", action="store_true", help="run the long form, which needs --old")
    parser.add_argument("--old", type=binary, metavar="BINARY", help="the binary of the previous release")
    parser.add_argument("steps", nargs="*", default=[], metavar="STEP", help=f"run only these: {', '.join(steps)}")
    args = parser.parse_intermixed_args()
    if unknown := set(args.steps) - steps.keys():
        parser.error(f"there is no step {min(unknown)}; --help lists them")
    if os.getpid() != 1:
        parser.error("start it with deploy/tests/kubernetes/run, because it changes the mounts and the network")

    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    k = Cluster(args.binary, args.old)
    for step in [steps[name] for name in args.steps] or (LONG if args.long else SHORT):
        began = time.monotonic()
        try:
            step(k)
            load = f": {k.load.check()}" if k.load else ""
        except Failure as failure:
            describe(k)
            sys.exit(f"FAILED {step.__name__}: {failure}\nThe logs are in {LOGS}.")
        print(f"ok {step.__name__} ({time.monotonic() - began:.0f} s){load}")


def binary(text: str) -> Path:
    if not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a file")
    return Path(text).resolve()


def describe(k: Cluster) -> None:
    print(k.kubectl("get", "statefulsets,jobs,pods"), *k.kubectl("events").splitlines()[-8:], sep="\n")
    for log in sorted(LOGS.glob("*.*.log"), key=os.path.getmtime)[-6:]:
        print(f"--- {log.name}", *log.read_text().splitlines()[-12:], sep="\n")


if __name__ == "__main__":
    main()
