# shellcheck shell=bash
# `scripts/test --ci`: the lints, and the tests that need root or system tools. Their seeds vary.

# .ci/install puts the tools that are no system packages here.
PATH=$PATH:$(absolute "$target/tools/bin"):$(absolute "$target/prometheus/usr/bin")

require_ci_tools() {
    local tool missing=()
    ((EUID == 0)) || missing+=(root)
    for tool in cargo-deny curl gofmt ip jq mkfs.ext4 nft node openssl promtool ps python3 shellcheck strace unshare \
        jepsen-tests/browser/node_modules/.bin/{biome,buf} "$target/python/bin/python"; do
        has "$tool" || missing+=("$tool")
    done
    for tool in fmt clippy; do
        cargo "$tool" --version >/dev/null 2>&1 || missing+=("cargo-$tool")
    done
    compgen -G "/usr/lib/*/faketime/libfaketime.so.1" >/dev/null || missing+=(libfaketime)
    [[ -e /dev/loop-control ]] || missing+=(/dev/loop-control)
    ((${#missing[@]} == 0)) || lacks "these for the system tests: ${missing[*]}. On Debian, .ci/install installs the tools."
}

# The linter has to report a breach of each of its own rules, and of buf's.
find_proto_faults() {
    local findings words
    cp -r proto "$scratch/proto"
    echo 'syntax = "proto2"; package huntlog.v1; message bad { optional string from = 1; }' \
        >"$scratch/proto/proto/huntlog/v1/bad.proto"
    findings=$(scripts/test.d/lint-protos "$scratch/proto" 2>&1) || true
    for words in "use proto3" "keyword of Python" "should be PascalCase" "should have a non-empty comment"; do
        [[ $findings == *"$words"* ]] || { echo "test: lint-protos did not report \"$words\"" >&2; return 1; }
    done
}

lint() {
    cargo fmt --all --check
    shellcheck --external-sources scripts/{image,package,python} scripts/test.d/{fuzz-http,grpc-clients,http-clients,one-machine} \
        scripts/measure/{ageing,capacity,compact,console,event-log,failover,game-day,kafka,measure.bash,notifier,recovery,scaling,sizing} \
        cluster-configs/one-machine/copy-to-bucket client/examples/go/generate.sh
    shellcheck --external-sources --check-sourced scripts/test scripts/test.d/{build-release,cap-lints,check-packages,lint-protos} .ci/{install,publish,run}
    # The skipped rule compares selectors that never match the same element.
    jepsen-tests/browser/node_modules/.bin/biome lint --error-on-warnings \
        --skip style/noDescendingSpecificity client/huntctl/src/console/assets client/python/examples/static \
        client/notifier/src/scoreboard/assets/scoreboard.* jepsen-tests/browser/*.js jepsen-tests/http-clients/*.{js,mts} \
        jepsen-tests/grpc-clients/*.js client/examples/typescript/main.ts
    diff client/examples/go/main.go <(gofmt client/examples/go/main.go)
    scripts/test.d/lint-protos
    find_proto_faults
    cargo deny --locked check licenses bans sources
    if timeout 60 cargo deny fetch db 2>/dev/null; then
        cargo deny --locked check --disable-fetch advisories
    else
        echo "skipped: the advisories on the dependencies, whose database cannot be fetched"
    fi
}

# list_tests ARGUMENT...: prints the names of the tests in these crates and targets.
list_tests() { workspace test --no-default-features --quiet "$@" -- --list | sed -n 's/: test$//p' | sort; }

# Runs the crates' tests that the default leaves out, and their property tests with this run's seed.
test_rest_of_crates() {
    local names unbuilt test_targets=(--tests --lib --bin huntlog-game-day)
    skip_without_recording a_recorded_hunt_reproduces
    select_ignored --ci
    RUST_TEST_THREADS=3 test_crates --ignored "${names[@]}" "${skips[@]}"
    mapfile -t names < <(grep_rust -l 'proptest!' | xargs grep -h -A2 '#\[test\]' | grep -oP '^ +fn \K\w+')
    list_tests "${test_targets[@]}" >"$scratch/all"
    list_tests --tests >"$scratch/default"
    mapfile -t unbuilt < <(comm -23 "$scratch/all" "$scratch/default")
    test_crates "${names[@]}" "${unbuilt[@]}"
    workspace test --no-default-features --doc --quiet
}

run_ci() {
    local clippy python simulation
    choose_seed
    lint
    took "linting"
    test_rest_of_crates
    took "the rest of the crates' tests"
    build_tests
    took "the build of the system tests"

    # Clippy gets the CPU time that the tests leave idle. It starts after them, because they would
    # wait for its lock on the build directory. `--benches` includes the unit tests, and the feature
    # includes the planted bugs.
    {
        sleep 10
        exec nice -n 19 cargo clippy --locked --workspace --lib --bins --examples --benches --test '*' \
            --features planted-bugs --quiet -- --deny warnings
    } >"$scratch/clippy" 2>&1 &
    clippy=$!
    background=("$clippy")
    workspace test --test cluster --test runs --no-fail-fast -- --test-threads 3
    took "the system tests"

    # The Python tests mostly wait for nodes, so they run beside the remaining checks.
    workspace build --example rust_client
    { scripts/python check && scripts/python stubs; } &
    python=$!
    # One simulated cluster twice, with the same trace. More seeds, scaled worlds and the planted bugs
    # need an optimised build, which alone takes ten minutes: they are the parts seeds and bugs.
    "$target/debug/huntlog-jepsen" sim --seeds "$seed" --world plain --twice &
    simulation=$!
    background+=("$simulation")
    wait "$clippy" || { cat "$scratch/clippy" >&2; exit 1; }
    background=("$simulation")
    wait "$simulation"
    background=()
    wait "$python"
    took "the rest of clippy, the simulation and the Python tests"
    echo "test: the lints and system tests passed"
}
