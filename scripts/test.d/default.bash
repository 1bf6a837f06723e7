# shellcheck shell=bash
# `scripts/test`: the tests that need only Rust and a C compiler. Their seeds are fixed.

# test_crates ARGUMENT...: runs the tests of $crates. jemalloc is left out, since its build is long.
# Many tests wait for timers, so even two cores have room for four.
test_targets=(--tests)
test_crates() {
    workspace test --no-default-features "${test_targets[@]}" --no-fail-fast -- \
        --quiet --color never --test-threads "${RUST_TEST_THREADS:-4}" "$@"
}

# total WORD: adds up the tests that have `passed`, or are `ignored`.
total() {
    local count sum=0
    while read -r count; do
        sum=$((sum + count))
    done < <(sed -n "s/^test result: .* \([0-9]*\) $1;.*/\1/p" "$scratch/results")
    echo "$sum"
}

# print_summary PASSED LEFT_OUT
print_summary() {
    echo "test: $1 Rust tests passed, $2 left out"
    echo "The rest, with the lints and the Python tests, needs root and .ci/install: scripts/test --ci, or --all"
}

run_default() {
    local unbuilt crates=(--workspace)
    if [[ $(uname) != Linux ]]; then
        echo "skipped: the harness with its leader kill and simulation, which needs Linux; scripts/demo kills a leader"
        crates+=(--exclude huntlog-jepsen --exclude huntlog-game-day)
        # The default of macOS is 256 open files.
        ulimit -Sn 4096 2>/dev/null || true
    fi
    echo "test: building; the first build takes 7 to 16 minutes on two cores, and the tests 3 to 6 more"
    # With tests among the targets, the binaries get the features of the tests, and share their build.
    workspace build --no-default-features --bin huntlog-node --bin huntctl --tests
    took "the build"
    # --ci runs the property tests with all their cases.
    if ! PROPTEST_CASES=${PROPTEST_CASES:-32} test_crates | tee "$scratch/results"; then
        echo "test: FAILED; $(total passed) passed, and the failures are listed above" >&2
        exit 1
    fi
    took "running the tests"
    # These targets are not compiled here, so their tests are counted in the source.
    unbuilt=$(grep -rE '^ *#\[(tokio::)?test' jepsen-tests/{src,game-day,tests/cluster,tests/runs} | grep -c .)
    print_summary "$(total passed)" $(($(total ignored) + unbuilt))
}
