# shellcheck shell=bash
# The settings and functions that the suites of scripts/test share.

target=${CARGO_TARGET_DIR:-target}
# Both would only slow this build down. A panic names its line without debug information.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
# The tests start hundreds of single nodes, which need not wait for former peers.
export JEPSEN_FORM_AT_ONCE=1
# The user's settings are not for the nodes and clients that the tests start.
settings='__|^HUNTLOG_(CONTEXT|ENDPOINTS|LOG|TLS|TOKEN)'
for name in "${!HUNTLOG_@}"; do
    [[ ! $name =~ $settings ]] || unset "$name"
done
scratch=$(mktemp -d)
background=()
# A matrix prints only its verdicts. The causes are in its results, so those outlive a failure.
finish() {
    if (($?)) && compgen -G "$scratch/*/matrix.json" >/dev/null; then
        echo "test: the results of the matrix are kept in $scratch" >&2
    else
        rm -rf "$scratch"
    fi
    ((${#background[@]} == 0)) || kill "${background[@]}" 2>/dev/null || true
    wait # The Python tests stop their own nodes.
}
trap finish EXIT

# took STEP [START]: prints the time since START, by default since the end of the previous step.
step_start=0
took() {
    local seconds=$((SECONDS - ${2:-$step_start}))
    echo "test: $1 took $((seconds / 60)) min $((seconds % 60)) s"
    step_start=$SECONDS
}

# workspace COMMAND ARGUMENT...: runs cargo on all crates, so that all builds share dependencies.
crates=(--workspace)
workspace() { RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/test.d/cap-lints cargo "$1" --locked "${crates[@]}" "${@:2}"; }

# Builds the programs as they are shipped, with jemalloc, and the tests that start them.
build_tests() { workspace build --quiet --bins --test cluster --test runs; }

# Sets $seed. The commit chooses it, so that each commit tries new cases.
choose_seed() {
    local commit
    commit=$(git rev-parse --short=8 HEAD 2>/dev/null) || commit=$RANDOM
    seed=${TEST_SEED:-$((16#$commit))}
    [[ $seed =~ ^(0|[1-9][0-9]{0,17})$ ]] || lacks "a number in TEST_SEED, not '$seed'"
    export PROPTEST_RNG_SEED=$seed
    echo "test: the seed is $seed; repeat it with TEST_SEED=$seed"
}

grep_rust() { grep -r --include '*.rs' "$@" client jepsen-tests/{src,tests} node proto; }

# select_ignored ARGUMENTS: sets $names to the tests whose reason for being ignored ends in
# `scripts/test ARGUMENTS`.
select_ignored() {
    local attribute="#\[ignore = \".*scripts/test $1\""
    mapfile -t names < <(grep_rust -h -A1 "$attribute" | grep -oP 'fn \K\w+')
    # An empty list would select every test.
    ((${#names[@]} > 0 && ${#names[@]} == $(grep_rust "$attribute" | wc -l))) ||
        lacks "each #[ignore] for $1 on the line before its test's name"
}

# skip WHY NAME...: reports tests that need something that cannot be installed, and adds them to
# $skips. Without that they would fail.
skips=()
skip() {
    local name
    echo "skipped: $1"
    for name in "${@:2}"; do skips+=(--skip "$name"); done
}

skip_without_recording() {
    [[ -n ${TEST_RECORDED_HUNT:-} ]] || skip "the tests of the recorded hunt, which need TEST_RECORDED_HUNT" "$@"
}
