# shellcheck shell=bash
# The shared part of the benchmark scripts, which source it: builds the release programs,
# runs `huntctl bench`, and collects its figures in a table.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# The user's credentials are not for the nodes that these scripts start.
unset HUNTLOG_CONTEXT

script=${0##*/}
# MEASURE_PROGRAMS is a directory of built programs, to use instead of a release build.
bin=${MEASURE_PROGRAMS:-${CARGO_TARGET_DIR:-target}/release}
# The arguments that tell `huntctl bench` which cluster to use.
cluster=(--spawn 3)
# The page and its section that `report` replaces, if `write` is set.
page=docs/performance.md section=$script write=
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
    [[ ${MEASURE_PROGRAMS:-} ]] || cargo build --release --locked -p huntlog-node -p huntctl --bins
    work=$(mktemp -d)
    local_dir=$work/huntlog/clusters/dev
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
    [[ ! -d $local_dir ]] || local_cluster down
    [[ ! -e $work/rows ]] || { echo; table; }
    [[ ! $write ]] || echo "$script: incomplete run; $page is unchanged" >&2
    rm -rf "$work"
}

# measure NAME ARGUMENT...: runs a benchmark, and keeps its results under this name.
measure() {
    echo "huntctl bench ${*:2}" >&2
    "$bin/huntctl" bench "${@:2}" "${cluster[@]}" -o json >"$work/$1" ||
        fail "'$1' failed; its results: $(cat "$work/$1")"
}

huntctl() { "$bin/huntctl" "$@" "${cluster[@]}"; }

# local_cluster COMMAND...: runs `huntctl cluster` on the cluster in $local_dir.
local_cluster() { XDG_DATA_HOME=$work XDG_CONFIG_HOME=$work "$bin/huntctl" cluster "$@" >/dev/null; }

# new_cluster [OPTION...]: replaces that cluster by a new one, which the benchmarks then use.
new_cluster() {
    [[ ! -d $local_dir ]] || local_cluster down --purge
    local_cluster up --port 17650 "$@"
    cluster=(--endpoints 127.0.0.1:17650)
}

# Deleting gigabytes can stall a virtual machine up to 15 s later. One such stall would decide a p99.
pause_after_deletion() { sleep 20; }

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

# Prints the leader's id. Waits during an election.
leader_id() {
    for _ in $(seq 300); do
        { huntctl cluster status -o json || true; } | jq -er 'first(.. | .leader_id? // empty | select(. > 0))' && return
        sleep 0.1
    done
    fail "there is no leader"
}

node_process() { pgrep -P "$owner" -f "/node$1/node.toml"; }

# values FILTER NAME...: applies a jq filter to the array of these results. The figures, which are
# medians of the runs, are at the top level of each result. Prints nothing if one is missing.
values() { (cd "$work" && jq -rs "map(.figures + .) | ($1) // empty" "${@:2}") || true; }

# value NAME FILTER
value() { values ".[0] | $2" "$1"; }

# Prints a number rounded to two digits, with thousands separators.
shown() {
    awk -v exact="$1" 'BEGIN { it = sprintf("%.1e", exact) + 0
        printf (it >= 10 || exact == int(exact) ? "%.0f" : it >= 1 ? "%.1f" : "%.2f"), it }' |
        sed ':a; s/\B[0-9]\{3\}\>/,&/; ta'
}

# row LABEL VALUE UNIT [OPERATOR LIMIT | KIND PUBLISHED]: adds a row to the table. A value that is
# missing, or outside its limit, is reported on standard error and makes `report` fail. With a kind,
# the limit is the published figure on a machine that is a third slower. The 99th percentile varies
# more than that, so a `tail` may double.
row() {
    local text=missing limit=${*:4}
    case ${4:-} in
        rate) limit=">= $5 * 2 / 3" ;;
        cost) limit="<= $5 * 3 / 2" ;;
        tail) limit="<= $5 * 2" ;;
    esac
    [[ ! $2 ]] || text="$(shown "$2")${3:+ $3}"
    echo "| $1 | $text |" >>"$work/rows"
    if [[ ! $2 ]] || { [[ $limit ]] && ! awk "BEGIN { exit !($2 $limit) }"; }; then
        echo "$script: $1: ${2:-missing}${limit:+, required: $limit}" >&2
        missed=1
    fi
}

own_version() { grep -m 1 -oP '^version = "\K[^"]+' Cargo.toml; }

# Prints the version, the commit and the hardware.
origin() {
    local cpu
    cpu=$(grep -m 1 'model name' /proc/cpuinfo | cut -d : -f 2- | xargs) || true
    echo "Version $(own_version), commit $(git rev-parse --short HEAD), $(date +%F); $(nproc) cores ($cpu), Linux $(uname -r)."
}

table() {
    origin
    printf '\n| Measurement | Result |\n|---|---|\n'
    cat "$work/rows"
}

is_complete() { ! grep --quiet '| missing |$' "$work/rows"; }

# Ends the script. With `write`, puts a complete table on the page, in a new section if need be.
report() {
    if [[ $write ]] && is_complete; then
        grep --quiet "^<!-- $section -->" "$page" ||
            printf '\n## Results: %s\n<!-- %s -->\n<!-- /%s -->\n' "$section"{,,} >>"$page"
        table | scripts/measure/into "$page" "$section"
        write=
    fi
    exit "$missed"
}
