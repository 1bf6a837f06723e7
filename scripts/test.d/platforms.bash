# shellcheck shell=bash
# The checks of scripts/test.d/check-packages for wheels, Arm, macOS and containers.

# sample PAGE HEADING: prints the first code block below a heading.
sample() { sed -n "/^## $2\$/,\$p" "$root/$1" | awk '/^```/ { fences++; next } fences == 1'; }

check_workflows() { actionlint; }

# Linking would need Apple's SDK.
check_macos() { cargo-zigbuild check --quiet --locked --target aarch64-apple-darwin --all-targets; }

# run_with_uvx UVX PYTHON WHEEL
run_with_uvx() {
    local huntctl=("$1" --quiet --offline --python "$2" --from "$3" huntctl)
    "${huntctl[@]}" cluster up
    echo "check: uvx took $SECONDS s from the wheel to a ready cluster"
    await_three_nodes "${huntctl[@]}"
}

# blocks PAGE LANGUAGE: prints a page's code blocks of one language.
blocks() { awk -v fence="\`\`\`$2" '/^```/ { wanted = $0 == fence; next } wanted' "$1"; }

# Follows the README and the tutorial in the directory $1 with the wheels, and hides the checkout $2.
follow_manual() {
    cd "$1/practice"
    mount -t tmpfs none "$2"
    PATH=$1/venv/bin:$PATH
    blocks README.md sh | grep -v '^scripts/' >readme
    sed '$d' readme | bash -e | grep -E '1 +ada +Ada +5'
    blocks README.md py | python | grep -x True
    root=. sample docs/developing/python.md "A first program" | python | grep -x 'Correct!'
    tail -n 1 readme | bash -e

    # The last two lines clean up, so the site starts before them.
    blocks docs/organising/tutorial.md sh >tutorial
    {
        head -n -2 tutorial
        echo "$(grep '^SITE_SECRET=' docs/organising/tutorial.md) >/dev/null &"
        echo 'curl --silent --fail --retry 10 --retry-connrefused 127.0.0.1:5000/scoreboard | grep "Red Foxes"'
        tail -n 2 tutorial
    } >steps
    bash -e steps | grep '^1,owls,The Owls,98,'
}

check_wheel() {
    local wheels=("$built"/huntctl-*"$host".whl) python=$scratch/venv/bin/python
    cp "$built"/*.whl "$scratch"
    (cd "$scratch" && sample docs/organising/tutorial.md "Before you start" | PIP_QUIET=1 bash -e)
    "$python" -m pip install --quiet pytest
    isolated follow_manual "$scratch" "$root"
    rm -r "${scratch:?}/home"
    isolated run_with_uvx "$(command -v uvx)" "$python" "${wheels[0]}"

    mkdir "$scratch/tests"
    sample docs/developing/python.md "Test with a real cluster" >"$scratch/tests/conftest.py"
    cat >"$scratch/tests/test_game.py" <<'END'
from huntlog import events

def test_a_hunt_is_created(client):
    client.append(events.hunt_created("pier", {"clues": [{"id": "a", "answers": ["b"]}]}), key="1")
    assert client.hunt("pier").revision == 1
END
    isolated "$python" -m pytest --quiet "$scratch/tests"
}

# Runs node 1 and the client on aarch64, and two nodes on x86-64. A leader of each kind is killed in
# the middle of a hunt. $1 has the unpacked tarballs.
run_mixed_cluster() {
    local id player pids=()
    cd "$1"
    PATH=$1/x86_64/bin:$PATH
    export QEMU_LD_PREFIX=/usr/aarch64-linux-gnu HUNTLOG_ENDPOINTS=127.0.0.1:7650,127.0.0.1:7660,127.0.0.1:7670
    start() {
        local node=(huntlog-node)
        (($1 != 1)) || node=(qemu-aarch64 aarch64/bin/huntlog-node)
        # The timers allow for an emulated node.
        "${node[@]}" run --config "x86_64/share/huntlog/cluster-configs/three-node/node$1.toml" \
            --log-level error --raft-election-min-ms 1000 --raft-election-max-ms 2000 &
        pids[$1]=$!
    }
    qemu-aarch64 aarch64/bin/huntlog-notifier --version
    for id in 1 2 3; do start "$id"; done
    await_three_nodes huntctl
    for id in 1 2; do
        huntctl leader transfer --to "$id"
        qemu-aarch64 aarch64/bin/huntctl play --hunt "hunt$id" --sessions 4 --ledger "ledger$id" \
            --signal-at 50% --signal-file "middle$id" &
        player=$!
        until [[ -e middle$id ]]; do kill -0 "$player"; sleep 0.01; done
        kill -KILL "${pids[id]}"
        wait "$player"
        start "$id"
        await_three_nodes huntctl
        huntctl verify --ledger "ledger$id" | grep 'content equal, digests equal'
    done
}

check_arm() {
    local architecture
    for architecture in x86_64 aarch64; do
        mkdir "$scratch/$architecture"
        tar -xzf "$built"/*-"$architecture"-linux.tar.gz --strip-components=1 -C "$scratch/$architecture"
    done
    isolated run_mixed_cluster "$scratch"
}

check_containers() {
    local tarballs=("$built"/*-"$host"-linux.tar.gz)
    kubernetes-validate --strict --kubernetes-version 1.31 cluster-configs/deploy/kubernetes.yaml
    isolated env TARBALL="${tarballs[0]}" "$(command -v python3)" -B -m pytest --quiet -p no:cacheprovider \
        --basetemp "$scratch/pytest" "$root/jepsen-tests/deployment"
}

# Runs the documented commands of both images, under names that leave the user's containers and volumes alone.
check_docker() {
    local name=huntlog-check-$$
    local compose=(docker compose --project-name "$name" --file cluster-configs/deploy/compose.yaml)
    tar -xzf "$built"/*-"$host"-linux.tar.gz --strip-components=1 -C "$scratch"
    BUILDER=docker scripts/image "$built"/*-"$host"-linux.tar.gz
    export HUNTLOG_ENDPOINTS=127.0.0.1:7650
    (
        trap 'docker logs "$name"; docker rm --force "$name"; docker volume rm "$name"' EXIT
        sample docs/operating/containers.md "Try one node" | sed -E "s/(--name|-v) huntlog/\1 $name/g" | sh -e
        "$scratch/bin/huntctl" hunt create orchard --file docs/organising/orchard.toml
        docker restart "$name"
        "$scratch/bin/huntctl" hunt list | grep orchard
        "$scratch/bin/huntctl" cluster health
    )
    (
        trap '"${compose[@]}" down --volumes' EXIT
        "${compose[@]}" up --wait
        await_three_nodes "$scratch/bin/huntctl"
    )
}
