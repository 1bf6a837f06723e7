# shellcheck shell=bash disable=SC2154,SC2034 # The variables are shared with scripts/scaling.
# The measurements of `scripts/scaling --placement`, each on clusters of its own. They take about
# five minutes and 6 GB of disk. For a trial with slow binaries, QUOTA_PERCENT sets each node's share
# of a core, and HEALED_MB the size of the node that dies.

# Node N has the address $network.N, which keeps this run apart from others and from the tests.
network=127.$((128 + $$ / 256 % 127)).$(($$ % 256))
healed_mb=${HEALED_MB:-1000}
quota=${QUOTA_PERCENT:-20}
heal_after_s=5
nodes=()
saturating=(append --batch 128 --sessions 4 --in-flight 32)
briefly=(--warm-up 2s --duration 5s --assert errors=0)

# start_node ID MEMBERS PARTITIONS [POOL]: starts a node in its cgroup. Nodes 1 to MEMBERS form the
# cluster, and any other waits to be added.
start_node() {
    local id file=$work/cluster/$1.toml pools=${4:+\"$4\"}
    cat >"$file" <<END
[node]
id = $1
data_dir = "$work/cluster/$1"
pools = [$pools]
[listen]
client = "$network.$1:7650"
peer = "$network.$1:7651"
admin = "$network.$1:7652"
[cluster]
name = "scaling"
partitions = $3
END
    for ((id = 1; $1 <= $2 && id <= $2; id++)); do
        printf '[[cluster.initial_members]]\nid = %s\npeer_address = "%s:7651"\nclient_address = "%s:7650"\n' \
            "$id" "$network.$id"{,} >>"$file"
    done
    "$bin/huntlog-node" run --config "$file" 2>"$work/cluster/$1.log" &
    nodes[$1]=$!
    echo $! >"${groups[$1 - 1]}/cgroup.procs"
}

# await WHAT COMMAND...: repeats a command until it succeeds, for at most two minutes.
await() {
    local id deadline=$((SECONDS + 120))
    while true; do
        for id in "${!nodes[@]}"; do
            kill -0 "${nodes[id]}" 2>/dev/null || fail "node $id has ended: $(tail -n 5 "$work/cluster/$id.log")"
        done
        ! "${@:2}" >/dev/null 2>&1 || return 0
        ((SECONDS < deadline)) || fail "waited two minutes for $1: $(huntctl placement show 2>&1)"
        sleep 0.2
    done
}

# placement_is FILTER: checks a jq condition on the placement.
placement_is() { huntctl placement show -o json | jq -e "$1"; }

settle() { huntctl placement show --wait --timeout 2m >/dev/null; }

# start_cluster NODES PARTITIONS [POOL...]: starts a placed cluster, whose first nodes are dedicated
# to the pools. It has no quota yet.
start_cluster() {
    local id dedications=("" "${@:3}")
    set_quota $((100 * $(nproc)))
    mkdir "$work/cluster"
    for ((id = 1; id <= $1; id++)); do start_node "$id" "$1" "$2" "${dedications[id]:-}"; done
    cluster=(--endpoints "$network.1:7650,$network.2:7650,$network.3:7650")
    await "the cluster" huntctl cluster health
    # A new cluster is healthy before it has activated its highest feature level.
    await "placement" huntctl placement set --replicas 3 --heal-after "${heal_after_s}s"
    settle
}

kill_node() {
    # A removed node has exited by itself.
    kill -KILL "${nodes[$1]}" 2>/dev/null || true
    wait "${nodes[$1]}" 2>/dev/null || true
    unset "nodes[$1]"
}

stop_cluster() {
    local id
    for id in "${!nodes[@]}"; do kill_node "$id"; done
    rm -r "$work/cluster"
}

add_pool() {
    huntctl pool add positions --partitions 4 >/dev/null
    settle
}

# median NAME FIGURE: prints the median over the three pairs.
median() { values "map(.$2) | sort[1]" "$1"-{1,2,3}; }

measure_nodes() {
    local pair count
    for pair in 1 2 3; do
        for count in 3 6; do
            start_cluster "$count" 12
            await "even leaders" placement_is '[.nodes[].partitions_led] | add == 12 and max - min <= 1'
            set_quota "$quota"
            measure "nodes$count-$pair" "${saturating[@]}" "${briefly[@]}"
            stop_cluster
        done
    done
    for count in 3 6; do
        row "$count nodes with $quota% of a core each, 12 partitions, 3 replicas" "$(median "nodes$count" rate_per_second)" events/s
    done
    row "6 nodes against 3, median of the pairs" "$(ratio nodes3 nodes6)" times ">=" 1.5
}

measure_track() {
    local pair shards
    start_cluster 6 1
    add_pool
    set_quota "$quota"
    for pair in 1 2 3; do
        for shards in 1 4; do
            measure "shards$shards-$pair" "${saturating[@]}" "${briefly[@]}" --pool positions --shards "$shards"
        done
    done
    stop_cluster
    row "One hunt on 6 nodes with $quota% of a core each" "$(median shards1 rate_per_second)" events/s
    row "A track of 4 shards there" "$(median shards4 rate_per_second)" events/s
    row "The track against the hunt, median of the pairs" "$(ratio shards1 shards4)" times ">=" 2
}

# Single small events at a steady rate stand for guesses.
measure_isolation() {
    local pair positions guesses=(append --batch 1 --event-bytes 32 --rate 100 "${briefly[@]}")
    start_cluster 6 1 default{,,} positions{,,}
    add_pool
    set_quota "$quota"
    for pair in 1 2 3; do
        measure "alone-$pair" "${guesses[@]}"
        measure "positions-$pair" "${saturating[@]}" --pool positions --shards 4 --warm-up 0s --duration 8s &
        positions=$!
        measure "beside-$pair" "${guesses[@]}"
        wait "$positions"
    done
    stop_cluster
    row "Guesses at 100 a second on 3 nodes with $quota% of a core each, p99" "$(median alone p99_ms)" ms
    row "The same while positions saturate 3 dedicated nodes" "$(median beside p99_ms)" ms
    row "Those positions" "$(median positions rate_per_second)" events/s
}

size_mb() { du -sm "$work/cluster/$1" | cut -f 1; }

# fill ID MEGABYTES: appends until a node's files have this size.
fill() {
    while (($(size_mb "$1") < $2)); do measure filled "${saturating[@]}" --warm-up 0s --duration 1s; done
}

measure_moves() {
    local load
    start_cluster 3 12
    fill 1 $((healed_mb / 10))
    start_node 4 3 12
    measure moves append --batch 32 --rate 10000 --warm-up 1s --duration 40s --assert errors=0 &
    load=$!
    sleep 3
    huntctl member add 4 --peer-address "$network.4:7651" --client-address "$network.4:7650" >/dev/null
    await "replicas on node 4" placement_is '.nodes[3].replicas == 9 and all(.partitions[]; .moving | not)'
    huntctl member remove 1 --timeout 2m >/dev/null
    kill -0 "$load" 2>/dev/null || fail "the moves have outlasted the load"
    wait "$load"
    stop_cluster
    row "Longest append at 10,000 events/s while a node is added and one removed" "$(value moves .max_ms)" ms "<=" 150
}

measure_healing() {
    local size killed
    start_cluster 4 12
    fill 4 "$healed_mb"
    size=$(size_mb 4) killed=$(date +%s.%N)
    kill_node 4
    await "full redundancy" placement_is 'all(.partitions[]; .voter_ids == [1, 2, 3])'
    row "From the death of a node with $(shown "$size") MB to full redundancy, less the healing delay" \
        "$(awk "BEGIN { print $(date +%s.%N) - $killed - $heal_after_s }")" s "<=" 60
    stop_cluster
}
