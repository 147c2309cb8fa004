#!/usr/bin/env bash
# Times the steps of the script that sources this file, and ends its output with a summary.

summary='' failed=0

# step COMMAND…: a failure does not stop the later steps, so that one run shows all that is wrong.
step() {
    local began=$SECONDS result=ok line
    printf '\n== %s\n' "$*"
    "$@" || result=FAILED failed=1
    printf -v line '%5d s  %-6s  %s\n' $((SECONDS - began)) $result "$*"
    printf '== %s' "$line"
    summary+=$line
}

summarize() {
    local status=$?
    printf '\n%s%5d s in all\n' "$summary" $SECONDS
    exit $((status ? status : failed))
}
trap summarize EXIT
