# shellcheck shell=bash
# `scripts/test --all`: the parts that take too long for every change.

parts=(slow faults upgrade conditions security partitions placement recovery erasure networks past memory python http grpc console notifier bugs seeds matrix disks catch-up ageing)
release_parts=(packages)
chosen=()

test_clusters() {
    build_tests
    workspace test --quiet --test cluster -- "$@" "${skips[@]}"
}

# Builds optimised programs, and sets $release to their directory.
build_release() {
    cargo build --release --locked --quiet -p huntlog-node -p huntctl --bins
    release=$(realpath "$target/release")
}

# Runs the ignored tests of one module on optimised nodes.
test_release_clusters() {
    build_release
    JEPSEN_BINARIES=$release test_clusters --ignored --test-threads 1 --nocapture "$@"
}

# Plants a bug in real nodes, and requires that one of ten runs of a minute finds it.
find_stale_read() {
    workspace build --quiet --bins --features planted-bugs
    local run output
    for run in {1..10}; do
        output=$(JEPSEN_BUG=old-response-confirms-read "$target/debug/huntlog-jepsen" run \
            --workload log --nemesis held-links --rate 100 --out "$scratch/held-$run") || true
        if grep '^I6: ' <<<"$output"; then
            return
        fi
    done
    echo "test: no real run has found the planted stale read" >&2
    return 1
}

# A real recovery has to find a planted bug for each of its invariants.
find_recovery_bugs() {
    local pair output
    for pair in I22:backup-skips-read-index I22:backup-ignores-digest I23:cut-one-entry-late I24:fork-does-not-fence I25:cursor-id-ignored; do
        output=$(JEPSEN_BUG=${pair#*:} workspace test --quiet --features planted-bugs \
            --test cluster -- --ignored two_of_three_disks 2>&1) || true
        grep --max-count 1 "${pair%:*}: " <<<"$output" ||
            { echo "$output"$'\n'"test: no real run has found ${pair#*:}" >&2; return 1; }
    done
}

# find_with_test INVARIANT BUG TEST: for the bugs that no simulated world provokes.
find_with_test() {
    local output
    output=$(JEPSEN_BUG=$2 PROPTEST_DISABLE_FAILURE_PERSISTENCE=1 PROPTEST_MAX_SHRINK_ITERS=0 \
        workspace test --quiet --features planted-bugs --lib "$3" -- --include-ignored 2>&1) || true
    grep --max-count 1 "$1: " <<<"$output" ||
        { echo "$output"$'\n'"test: no test has found $2" >&2; return 1; }
}

# Names a missing tool at the start, and not hours later.
require_tools_of() {
    [[ ! $1 =~ ^(conditions|notifier|upgrade)$ ]] || has promtool || lacks "Prometheus for the part $1; run .ci/install"
    [[ ! $1 =~ ^(console|http|notifier|python)$ || -d jepsen-tests/browser/node_modules ]] ||
        lacks "npm packages for the part $1; run .ci/install"
    [[ ! $1 =~ ^(console|notifier|python)$ ]] || has chromium || lacks "chromium for the part $1"
    [[ $1 != http ]] || has nginx || has apt-get || lacks "nginx for the part $1"
    [[ $1 != disks ]] || has mkfs.xfs || lacks "xfsprogs for the part $1"
    [[ $1 != grpc ]] || use_grpc_tools "$(absolute "$target")"
    [[ $1 != packages || -d $target/package-tools/python ]] || lacks "tools for the part $1; run .ci/install packages"
    [[ $1 != recovery || $(rclone serve --help 2>/dev/null) == *" s3 "* ]] ||
        lacks "rclone 1.65 or later for the part $1"
}

# Runs one of the parts that are too long for each run.
long() {
    case "$1" in
        slow)
            select_ignored "--all slow"
            skip_without_recording the_real_hunt the_recorded_hunt
            [[ -d /sys/fs/cgroup/blkio ]] || skip "a throttled disk, which needs cgroup v1" a_low_iops_disk
            build_tests
            scripts/python stubs -m slow
            workspace test --quiet --test cluster --test runs --test huntctl -- --ignored "${names[@]}" "${skips[@]}"
            ;;
        faults)
            test_clusters --ignored a_leader_whose_disk_hangs a_learner_with_a_slow_disk
            "$target/debug/huntlog-jepsen" matrix --short --out "$scratch/short"
            ;;
        upgrade)
            scripts/upgrade
            scripts/upgrade --kills "$seed"
            # A test restarts a cluster of a release that is too old, one node at a time.
            scripts/test.d/build-release v0.10.0 >/dev/null
            jepsen-tests/python/environment "$target/python"
            test_clusters --include-ignored --nocapture upgrade:: version_skew_is --skip write_the
            test_release_clusters released::
            ;;
        conditions)
            [[ -d /sys/fs/cgroup/memory ]] || skip "a memory limit, which needs cgroup v1" memory_near_the_cgroup
            test_clusters --ignored --test-threads 3 monitoring:: --skip version_skew_is
            ;;
        security)
            test_release_clusters security::
            JEPSEN_BINARIES=$release "$target/debug/huntlog-jepsen" matrix --short --tls --out "$scratch/tls"
            ;;
        partitions) test_release_clusters partitions:: --skip monitoring:: ;;
        placement) test_clusters --ignored --test-threads 1 placement:: --skip upgrade:: ;;
        erasure) test_clusters --ignored --test-threads 2 erasure:: ;;
        recovery)
            build_tests
            JEPSEN_FORM_AT_ONCE=0 scripts/test.d/one-machine "$target/debug"
            test_clusters --ignored --test-threads 1 recovery:: --skip write_the
            ;;
        networks) test_release_clusters networks:: ;;
        past)
            skip_without_recording the_real_hunt
            jepsen-tests/python/environment "$target/python"
            test_release_clusters past::
            ;;
        memory)
            if [[ -d /sys/fs/cgroup/memory ]]; then
                test_release_clusters memory::
            else
                skip "memory limits, which need cgroup v1" memory::
            fi
            ;;
        python)
            build_tests
            workspace build --example rust_client
            scripts/python install
            scripts/python slow
            scripts/python site
            scripts/python faults
            ;;
        http)
            test_clusters --ignored --test-threads 1 http::
            scripts/test.d/fuzz-http "$target/debug"
            scripts/test.d/http-clients "$target/debug"
            ;;
        grpc)
            build_release
            scripts/test.d/grpc-clients "$release"
            ;;
        console)
            test_clusters --ignored --nocapture console::
            ;;
        notifier)
            jepsen-tests/python/environment "$target/python"
            test_clusters --ignored --nocapture notifier:: --skip upgrade::
            ;;
        bugs)
            scripts/prove --jobs 2
            find_stale_read
            find_recovery_bugs
            find_with_test I26 dropped-replica-votes a_dropped_replica_neither_votes
            find_with_test I45 reads-on-main-runtime appends_go_on_while_every_kind_of_read
            find_with_test I46 wake-up-missed readers_and_subscribers_get_the_events
            find_with_test I46 index-chunk-off-by-one the_eviction_of_a_chunk_between_others
            find_with_test I48 former-peers-ignored only_a_former_peer_stops
            find_with_test I48 removed-first-node-forgotten a_removed_first_node_is_stopped
            find_with_test I10 refusal-hides-unknown a_refused_repeat_leaves
            find_with_test I50 doubt-expires-early an_entry_in_doubt_ages
            ;;
        seeds)
            scripts/soak 1000 "$seed" 2 | tee "$scratch/seeds"
            grep --quiet '^every threshold was crossed' "$scratch/seeds"
            scripts/jepsen sim --seeds "$seed..$((seed + 9))" --jobs 2 --twice
            ;;
        matrix)
            # The workload `mixed` includes `log`, `claim` and `sessions`.
            printf '%s\n' placement membership mixed spread group |
                xargs --max-procs 3 -I {} scripts/jepsen matrix --workload {} --out "$scratch/{}"
            ;;
        disks) scripts/test.d/power-loss ;;
        catch-up) scripts/test.d/catch-up ;;
        ageing) scripts/measure/ageing cluster ;;
        packages) scripts/test.d/check-packages ;;
    esac
}

run_long() {
    choose_seed
    for part in "${chosen[@]}"; do
        echo "test: $part, at $(git rev-parse --short HEAD 2>/dev/null || echo "an unknown commit")"
        long "$part"
        took "$part"
    done
    for part in "${parts[@]}" "${release_parts[@]}"; do
        [[ " ${chosen[*]} " == *" $part "* ]] || echo "left out: $part (scripts/test --all $part)"
    done
    took "the whole run" 0
}
