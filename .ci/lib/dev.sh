#!/usr/bin/env bash
# A cluster for the script that sources this file. It stops when that shell ends, in whatever way.

# start_dev BINARY [FLAG…] starts `wardlock dev` on free ports, or at DEV_HTTP, and waits until it is ready. It exports
# WARDLOCK_SERVER, and sets dev_pid, and dev_json to the cluster's description.
start_dev() {
    coproc DEV { exec "$1" dev -o json --exit-with-stdin --listen-http "${DEV_HTTP:-127.0.0.1:0}" "${@:2}"; }
    dev_pid=$!
    read -r -t 120 dev_json <&"${DEV[0]}" && [[ $dev_json =~ \"url\":\"([^\"]+) ]] ||
        { echo "wardlock dev did not get ready" >&2; exit 1; }
    export WARDLOCK_SERVER=${BASH_REMATCH[1]}
}

# stop_dev stops the cluster, if one was started. It fails unless the cluster was still running and stops cleanly.
stop_dev() {
    local pid=${dev_pid:-}
    dev_pid=
    [ -z "$pid" ] || { kill "$pid" && wait "$pid"; }
}
