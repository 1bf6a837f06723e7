//! Power cuts of one node, of two, or of all three at once, which lose all unsynced
//! data.

mod index_copy;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

use huntlog_client::Start;
use huntlog_jepsen::{Cluster, Injection, LoopDisk};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::task::JoinSet;

use crate::support::{
    Acknowledged, Load, Random, check_all_nodes, end_offset, long_timeout_client, no_node_panicked,
    require, setting, start_nodes, start_on_disks,
};

/// The size of a node's disk: room for a few segments of 64 MiB, the index and
/// snapshots. The image is sparse.
const DISK_BYTES: u64 = 1 << 30;
/// The number of rounds before the cluster is replaced by a fresh one. Each round ends by
/// reading all data of every node, so rounds get slower as the data grows.
const ROUNDS_PER_CLUSTER: u64 = 10;

const ROUNDS: &str = "HUNTLOG_POWER_ROUNDS";

/// Makes a cluster whose nodes have disks of their own.
async fn cluster_on_disks() -> Cluster {
    require(LoopDisk::unavailable());
    start_on_disks(DISK_BYTES).await
}

/// The votes of the nodes, as far as they are known.
#[derive(Default)]
struct Votes {
    /// The term in which each node was last seen following a leader. The node's vote in
    /// that term is durable.
    terms: BTreeMap<u64, u64>,
    /// The term and the candidate of each node's vote, as last found on its disk.
    found: BTreeMap<u64, (u64, u64)>,
}

impl Votes {
    /// Records the terms of the running nodes.
    async fn observe(&mut self, cluster: &Cluster) {
        for node in cluster.nodes() {
            let id = node.spec().id;
            let Some(status) = cluster.status(id).await else {
                continue;
            };
            for partition in status.partitions {
                let seen = self.terms.entry(id).or_default();
                assert!(
                    partition.term >= *seen,
                    "the vote of node {id} went back from term {seen} to {}",
                    partition.term
                );
                // Without a leader the term may not be on the disk yet.
                if partition.leader_id != 0 {
                    *seen = partition.term;
                }
            }
        }
    }

    /// Inspects the disks of nodes whose power was cut. The data must be intact, except that
    /// the index is not synced and may need rebuilding. No node's vote may have regressed.
    async fn find(&mut self, cluster: &mut Cluster, victims: &[u64]) {
        for id in victims {
            let disk = cluster.node(*id).inspect().await.expect("readable");
            for finding in disk["findings"].as_array().expect("a list") {
                let file = finding["file"].as_str().expect("a path");
                let expected = match finding["severity"].as_str() {
                    Some("note") => true,
                    Some("repaired") => file.ends_with("/index"),
                    _ => false,
                };
                assert!(expected, "node {id}: {finding}");
            }
            let Some(partition) = disk["partitions"].get(0) else {
                continue;
            };
            let of = |key: &str| partition["vote"][key].as_u64().expect("it voted");
            let vote = (of("term"), of("node_id"));
            let seen = self.terms.get(id).copied().unwrap_or_default();
            assert!(vote.0 >= seen, "node {id}: {vote:?} after term {seen}");
            if let Some(before) = self.found.insert(*id, vote) {
                // Within a term, a vote may pass to a candidate with a higher id.
                assert!(vote >= before, "node {id} voted {vote:?} after {before:?}");
            }
        }
    }
}

/// Returns sizes with which a node's writes change between direct and cached ones.
fn payload_bytes(rounds: u64) -> usize {
    match rounds % 16 {
        0 | 1 => 20_001,
        _ => 64,
    }
}

/// Follows the end of the newest segment in `dir` through the page cache, which so holds the blocks
/// that the node writes next. A subscriber would get those entries from the node's memory.
async fn read_log_end(dir: PathBuf) {
    let mut place = (PathBuf::new(), 0);
    let mut read = || -> Option<()> {
        let newest = fs::read_dir(&dir)
            .ok()?
            .flatten()
            .map(|it| it.path())
            .max()?;
        if place.0 != newest {
            place = (newest, 0);
        }
        let mut file = fs::File::open(&place.0).ok()?;
        file.seek(SeekFrom::Start(place.1)).ok()?;
        let mut bytes = Vec::new();
        file.take(128 << 10).read_to_end(&mut bytes).ok()?;
        place.1 += bytes.iter().rposition(|byte| *byte != 0)? as u64;
        Some(())
    };
    loop {
        // It fails while the disk has no power.
        read();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Starts a subscriber, and a reader of each node's open segment.
async fn start_readers(cluster: &Cluster) -> JoinSet<()> {
    let mut readers = JoinSet::new();
    for node in cluster.nodes() {
        readers.spawn(read_log_end(node.spec().data_dir().join("segments")));
    }
    let (client, first) = (long_timeout_client(cluster), end_offset(cluster).await);
    readers.spawn(async move {
        let mut subscription = client.subscribe(Start::Offset(first), None);
        for offset in first.. {
            let event = subscription.next().await.expect("it goes on");
            assert_eq!(event.offset, offset, "I5: a gap, or one twice");
        }
    });
    readers
}

/// Cuts the power of one node, then of two, then of all three, under load. Afterwards checks
/// that every node has all acknowledged events.
async fn round(
    cluster: &mut Cluster,
    random: &mut Random,
    votes: &mut Votes,
    acknowledged: &mut Acknowledged,
) {
    let load = Load::with_payloads(cluster, 8, payload_bytes).await;
    let mut readers = start_readers(cluster).await;
    for count in 1..=3 {
        load.progress(cluster, 20 + random.below(150)).await;
        votes.observe(cluster).await;
        load.progress(cluster, random.below(20)).await;
        let first = random.below(3);
        let victims: Vec<u64> = (0..count).map(|next| (first + next) % 3 + 1).collect();
        cluster.cut_power(&victims).await.expect("power cut");
        votes.find(cluster, &victims).await;
        if random.below(3) == 0 {
            // The power is cut once more while the nodes start.
            cluster.start_all().expect("started again");
            tokio::time::sleep(Duration::from_millis(random.below(400))).await;
            cluster.cut_power(&victims).await.expect("power cut");
            votes.find(cluster, &victims).await;
        } else if count == 1 {
            load.progress(cluster, random.below(100)).await;
        }
        cluster.start_all().expect("started again");
        load.progress(cluster, 1).await;
        cluster.wait_ready().await.expect("all come back");
        votes.observe(cluster).await;
    }
    acknowledged.extend(load.finish().await);
    assert!(readers.try_join_next().is_none(), "a reader has failed");
    readers.shutdown().await;
    check_all_nodes(cluster, acknowledged).await;
    no_node_panicked(cluster);
}

/// Runs HUNTLOG_POWER_ROUNDS rounds (1 when not set) of three power cuts each.
/// HUNTLOG_POWER_SEED repeats the random choices. `scripts/test.d/power-loss` runs many rounds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_cuts_lose_and_repeat_nothing() {
    let rounds = setting(ROUNDS, 1);
    let mut random = Random::seeded_by("HUNTLOG_POWER_SEED");
    let style =
        "{bar:40} {pos}/{len} rounds of three power cuts, {msg} events checked, {eta} to go";
    let progress = ProgressBar::new(rounds)
        .with_style(ProgressStyle::with_template(style).expect("a template"));
    let mut checked = 0;
    for first in (0..rounds).step_by(usize::try_from(ROUNDS_PER_CLUSTER).expect("ten")) {
        let mut cluster = cluster_on_disks().await;
        let mut votes = Votes::default();
        let mut acknowledged = Acknowledged::new();
        for _ in first..rounds.min(first + ROUNDS_PER_CLUSTER) {
            round(&mut cluster, &mut random, &mut votes, &mut acknowledged).await;
            progress.inc(1);
            let events: usize = acknowledged.values().map(Vec::len).sum();
            progress.set_message((checked + events).to_string());
        }
        checked += acknowledged.values().map(Vec::len).sum::<usize>();
    }
    progress.finish();
    println!(
        "{rounds} rounds, {} power cuts, {checked} acknowledged events, none lost, none twice",
        rounds * 3
    );
}

/// Shows that the test above can fail. On disks that lie, where syncs return at once
/// and do nothing, acknowledged events are gone after the cut.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_loss_from_lying_disks_is_detected() {
    require(Injection::unavailable());
    let mut cluster = cluster_on_disks().await;
    let mut lies = Vec::new();
    for node in cluster.nodes() {
        let fault = "fdatasync,fsync:retval=0";
        lies.push(Injection::attach(node, fault, &[]).await.expect("attached"));
    }
    let load = Load::start(&cluster, 4).await;
    load.progress(&cluster, 100).await;
    let acknowledged = load.finish().await;
    let last = acknowledged.values().flatten().max().expect("some");
    cluster.cut_power(&[1, 2, 3]).await.expect("power cut");
    drop(lies);
    start_nodes(&mut cluster).await;
    let end = end_offset(&cluster).await;
    assert!(
        end <= *last,
        "nothing was synced, and {end} events are there, {last} among them"
    );
}
