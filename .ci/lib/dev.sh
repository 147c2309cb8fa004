#!/usr/bin/env bash
# A cluster for the script that sources this file. It stops when that shell ends, in whatever way.

dev_launcher=()

# start_dev BINARY [FLAG…] starts `wardlock dev` on free ports, or at DEV_HTTP, and waits until it is ready. It exports
# WARDLOCK_SERVER, and sets dev_pid, and dev_json to the cluster's description.
start_dev() {
    coproc DEV { exec "${dev_launcher[@]}" "$1" dev -o json --exit-with-stdin --listen-http "${DEV_HTTP:-127.0.0.1:0}" "${@:2}"; }
    dev_pid=$!
    read -r -t 120 dev_json <&"${DEV[0]}" && [[ $dev_json =~ \"url\":\"([^\"]+) ]] ||
        { echo "wardlock dev did not get ready" >&2; exit 1; }
    export WARDLOCK_SERVER=${BASH_REMATCH[1]}
}

# start_slow_dev BINARY starts three nodes that share an emulated disk of DISK_RATE bytes a second, where 0 is unlimited.
# That disk limits their rate, and unlike a shared CPU it keeps its speed. They leave the first CPU to the client.
# Only their logs are on it, because a snapshot would stall every kind of load for longer than a short deadline.
start_slow_dev() {
    local root
    root=$(dirname "${BASH_SOURCE[0]}")/../..
    "$root/.ci/lib/need" cc:build-essential taskset:util-linux
    [ "$(nproc)" -ge 2 ] || { echo "the measurement needs two CPUs" >&2; exit 1; }
    [[ ${DISK_RATE:=4000000} =~ ^[0-9]+$ ]] || { echo "DISK_RATE must be a number of bytes a second" >&2; exit 2; }
    mkdir -p "$root/target"
    cc -O -o "$root/target/slow_disk" "$root/loadtest/src/cluster/slow_disk.c"
    local dev_launcher=(taskset --cpu-list "1-$(($(nproc) - 1))" "$root/target/slow_disk" 1000 "$DISK_RATE")
    SLOW_DISK_THREADS=wardlock-log start_dev "$1" --nodes 3
}

# stop_dev stops the cluster, if one was started. It fails unless the cluster was still running and stops cleanly.
stop_dev() {
    local pid=${dev_pid:-}
    dev_pid=
    [ -z "$pid" ] || { kill "$pid" && wait "$pid"; }
}
