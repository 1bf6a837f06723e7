# shellcheck shell=bash
# The shared part of scripts/{bench,pressure,profile,recovery,scaling}, which source it: builds the
# release programs, runs `huntctl bench`, and collects its figures in a table.
set -euo pipefail
cd "$(dirname "$0")/.."
# The user's credentials are not for the nodes that these scripts start.
unset HUNTLOG_CONTEXT

script=${0##*/}
bin=${CARGO_TARGET_DIR:-target}/release
# The arguments that tell `huntctl bench` which cluster to use.
cluster=(--spawn 3)
# The section of docs/performance.md that `report` replaces, if `write` is set.
section=$script write=
# A prefix for the labels of rows.
topic=
missed=0

fail() { echo "$script: $*" >&2; exit 1; }
usage() { echo "$script: $*" >&2; exit 2; }

# choose NAMES ARGUMENT...: checks that each argument is one of the space-separated names.
choose() {
    local name
    for name in "${@:2}"; do
        [[ " $1 " == *" $name "* ]] || usage "unknown name '$name'; expected one of: $1"
    done
}

# prepare [TOOL...]: checks for the tools, builds the programs, and creates the directory $work.
prepare() {
    local tool
    for tool in jq "$@"; do command -v "$tool" >/dev/null || usage "needs $tool"; done
    cargo build --release --locked -p huntlog-node -p huntctl --bins
    work=$(mktemp -d)
    trap finish EXIT
}

stop_jobs() {
    jobs -p | xargs -r kill 2>/dev/null || true
    # A stopped process handles the signal only once it continues.
    jobs -p | xargs -r kill -CONT 2>/dev/null || true
    wait
}

# Prints the figures measured so far, even after a failure.
finish() {
    stop_jobs
    [[ ! -e $work/rows ]] || { echo; table; }
    [[ ! $write ]] || echo "$script: incomplete run; docs/performance.md is unchanged" >&2
    rm -rf "$work"
}

# measure NAME ARGUMENT...: runs a benchmark, and keeps its results under this name.
measure() {
    echo "huntctl bench ${*:2}" >&2
    "$bin/huntctl" bench "${@:2}" "${cluster[@]}" -o json >"$work/$1" ||
        fail "'$1' failed; its results: $(cat "$work/$1")"
}

huntctl() { "$bin/huntctl" "$@" "${cluster[@]}"; }

# spawn PORT ARGUMENT...: starts a benchmark named `owner` in the background, and waits for its
# cluster. Other benchmarks use that cluster until `release`.
spawn() {
    echo "huntctl bench ${*:2}" >&2
    "$bin/huntctl" bench "${@:2}" --spawn 3 --spawn-port "$1" -o json >"$work/owner" &
    owner=$!
    cluster=(--endpoints "127.0.0.1:$1,127.0.0.1:$(($1 + 3)),127.0.0.1:$(($1 + 6))")
    until huntctl cluster health >/dev/null 2>&1; do
        kill -0 "$owner" 2>/dev/null || fail "the cluster did not start"
        sleep 0.1
    done
}

# Waits for the spawned benchmark to end, and returns its status.
release() { cluster=(--spawn 3); wait "$owner"; }
interrupt() { kill -INT "$owner"; release || true; }
leader_id() { huntctl cluster status -o json | jq -r 'first(.. | .leader_id? // empty)'; }
node_process() { pgrep -P "$owner" -f "/node$1/node.toml"; }

# values FILTER NAME...: applies a jq filter to the array of these results. The figures, which are
# medians of the runs, are at the top level of each result. Prints nothing if one is missing.
values() { (cd "$work" && jq -rs "map(.figures + .) | ($1) // empty" "${@:2}") || true; }

# value NAME FILTER
value() { values ".[0] | $2" "$1"; }

# Prints a number with thousands separators, or with two decimals if it is small.
shown() {
    awk -v it="$1" 'BEGIN { printf (it >= 100 || it == int(it) ? "%.0f" : "%.2f"), it }' |
        sed ':a; s/\B[0-9]\{3\}\>/,&/; ta'
}

# row LABEL VALUE UNIT [OPERATOR LIMIT]: adds a row to the table. A value that is missing, or
# outside its limit, is reported on standard error and makes `report` fail.
row() {
    local text=missing
    [[ ! $2 ]] || text="$(shown "$2")${3:+ $3}"
    echo "| $topic$1 | $text |" >>"$work/rows"
    if [[ ! $2 ]] || { (($# > 3)) && ! awk "BEGIN { exit !($2 $4 $5) }"; }; then
        echo "$script: $topic$1: $text${4:+, required: $4 $5}" >&2
        missed=1
    fi
}

# Prints the commit and the hardware.
origin() {
    local cpu
    cpu=$(grep -m 1 'model name' /proc/cpuinfo | cut -d : -f 2- | xargs) || true
    echo "Commit $(git rev-parse --short HEAD), $(date +%F); $(nproc) cores ($cpu), Linux $(uname -r)."
}

table() {
    origin
    printf '\n| Measurement | Result |\n|---|---|\n'
    cat "$work/rows"
}

is_complete() { ! grep --quiet '| missing |$' "$work/rows"; }

# Ends the script. With `write`, puts a complete table on the page, in a new section if need be.
report() {
    local page=docs/performance.md
    if [[ $write ]] && is_complete; then
        grep --quiet "^<!-- $section -->" "$page" ||
            printf '\n## Results: %s\n<!-- %s -->\n<!-- /%s -->\n' "$section"{,,} >>"$page"
        table | scripts/into "$page" "$section"
        write=
    fi
    exit "$missed"
}
