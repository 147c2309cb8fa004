#!/usr/bin/env bash
# Times the steps of the script that sources this file, and ends its output with a summary.

summary='' failed=0
step_output=$(mktemp)

# step COMMAND…: a failure does not stop the later steps, so that one run shows all that is wrong.
step() {
    local began=$SECONDS result=ok line
    printf '\n== %s\n' "$*"
    "$@" > >(tee "$step_output") 2>&1 || result=FAILED failed=1
    printf -v line '%5d s  %-6s  %s\n' $((SECONDS - began)) $result "$*"
    printf '== %s' "$line"
    summary+=$line
    # A log may be cut down to its end.
    [ $result = ok ] || summary+=$(tail -n 12 "$step_output" | sed 's/^/                 | /')$'\n'
}

summarize() {
    local status=$?
    printf '\n%s%5d s in all\n' "$summary" $SECONDS
    rm -f "$step_output"
    exit $((status ? status : failed))
}
trap summarize EXIT
