#!/usr/bin/env bash
# Runs the campaigns of `.ci/night` in parts, and keeps the output and the result of each part in target/night.

logs=target/night
only='' resume='' deadline='' partition=1 partitions=1 seen=0
# The stems of the parts' files, in the order of the script.
parts=()

# campaign [COUNTx] PATTERN COMMAND…: runs a command, COUNT times if given. The lines of its output that match PATTERN
# go into the totals. An argument `release:VERSION` stands for the binary of that release.
campaign() {
    local count=1 number stem
    [[ ! $1 =~ ^([0-9]+)x$ ]] || { count=${BASH_REMATCH[1]}; shift; }
    local command=${*:2}
    for number in $(seq "$count"); do
        [ $((seen++ % partitions + 1)) -eq "$partition" ] || continue
        stem=$logs/$(tr -cs 'A-Za-z0-9.\n' - <<<"${command#.}" | cut -c1-120).$number
        parts+=("$stem")
        [ -e "$stem.tsv" ] || printf '%s\t0\t\t\tnot run\n' "$command" >"$stem.tsv"
        [[ $command =~ $only && (-z $deadline || $SECONDS -lt $deadline) ]] || continue
        {
            # Another run may have this part.
            flock --nonblock 9 || continue
            [[ $resume && $(cut -f5 "$stem.tsv") = passed ]] || run_part "$stem" "$@" 9>&-
        } 9>"$stem.lock"
    done
}

# run_part STEM PATTERN COMMAND…
run_part() {
    local stem=$1 pattern=$2 result=passed words=() word amount='' commit
    shift 2
    commit=$(git describe --always --dirty --exclude '*')
    printf '\n== %s (part %s)\n' "$*" "${stem##*.}"
    printf '%s\t0\t\t\tnot run\n' "$*" >"$stem.tsv"
    for word; do
        [[ $word != release:* ]] || word=$(.ci/lib/released "${word#*:}")
        words+=("$word")
    done
    local began=$SECONDS
    "${words[@]}" 2>&1 | tee "$stem.log" || result=failed
    [ -z "$pattern" ] || amount=$({ grep -E "$pattern" "$stem.log" || true; } | tr -s ' \t' ' ' | sed 's/^ //' | paste -sd ';')
    printf '%s\t%d\t%s\t%s\t%s\n' "$*" $((SECONDS - began)) "${amount//;/; }" "$commit" "$result" >"$stem.tsv"
}

# Prints a row for each campaign, and adds up the seeds of its parts. Fails if a part has failed.
totals() {
    printf '| command | seconds | amount | commit | result |\n|---|---|---|---|---|\n'
    awk -F '\t' '
        function print_row(    result) {
            if (seeds) amount = sprintf("%d seeds, %.1f simulated hours, %d faults", seeds, hours, faults)
            gsub(/\|/, "\\|", amount)
            result = count["not run"] ? sprintf("%d of %d parts run", all - count["not run"], all) : "passed"
            printf "| `%s` | %d | %s |%s | %s |\n", command, seconds, amount, commits, count["failed"] ? "**failed**" : result
            seeds = hours = faults = seconds = all = 0; commits = ""; split("", count)
        }
        NR > 1 && $1 != command { print_row() }
        { command = $1; seconds += $2; amount = $3; all++; count[$5]++ }
        $4 != "" && !index(commits, $4) { commits = commits " " $4 }
        $5 == "failed" { has_failed = 1 }
        $3 ~ /^[0-9]+ seeds from / {
            split($3, words, " "); seeds += words[1]; hours += words[5]
            if (match($3, /faults: [0-9]+/)) faults += substr($3, RSTART + 8, RLENGTH - 8)
        }
        END { print_row(); exit has_failed }' "${parts[@]/%/.tsv}"
}
