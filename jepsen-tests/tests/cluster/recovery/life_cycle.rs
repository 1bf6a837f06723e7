//! One cluster from its first node to a restore, by the manual's commands, while retention deletes.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use huntlog_client::event;
use huntlog_jepsen::Cluster;
use serde_json::Value;

use super::first_node::{evidence, grow, newcomer, repeat, start_refused};
use super::{back_up, destroy, play_in_each, restore, text};
use crate::support::{
    Filler, ask, assert_contains, hunt_in, list_members, long_timeout_client, no_node_panicked,
    open_hunts, prepare, run, run_text, spec_of, start_nodes, start_waiting_with, until_within,
};

const PARTITIONS: u32 = 3;
/// The partition with the bulk of the log. It is the last, so that copying one partition after the
/// other would put the newest events of the others before it.
const BUSY: u32 = PARTITIONS - 1;
const RETENTION: &str = "[retention]\nmax_bytes = 134217728\n";
/// More than that limit and its tolerance, so that retention has to delete.
const OVERFLOW_MIB: u32 = 276;

/// The events of some hunts, by hunt.
type Hunts = BTreeMap<String, Vec<Value>>;

async fn write_positions(cluster: &Cluster, mebibytes: u32) {
    let (client, hunt) = (
        long_timeout_client(cluster),
        hunt_in("walk", BUSY, PARTITIONS),
    );
    open_hunts(&client, std::slice::from_ref(&hunt)).await;
    let position = event::custom(&hunt, "", "position", vec![7; 256 << 10]);
    let mut filler = Filler::open(&client, "walker").await;
    for _ in 0..mebibytes {
        filler.append(vec![position.clone(); 4]).await;
    }
    filler.finish().await;
}

/// Returns the latest log index at which a node's copy of the busy partition starts.
async fn log_start(cluster: &Cluster) -> u64 {
    let mut start = 0;
    for node in cluster.nodes() {
        let replica = cluster.replica(node.spec().id, BUSY).await;
        start = start.max(replica.map_or(0, |replica| replica.first_log_index));
    }
    start
}

/// Waits until retention has moved the busy partition's start past `index` on every running node.
async fn deleted_past(cluster: &Cluster, index: u64) {
    for node in cluster.nodes().iter().filter(|node| node.runs()) {
        let has_deleted = async || {
            let replica = cluster.replica(node.spec().id, BUSY).await?;
            (replica.first_log_index > index).then_some(())
        };
        until_within(cluster, Duration::from_secs(90), "retention", has_deleted).await;
    }
}

/// Reads and exports the hunts of [`play_in_each`] from their creation, without naming an offset.
async fn read(cluster: &Cluster, name: &str, flags: &str) -> Hunts {
    let mut hunts = Hunts::new();
    for partition in 0..PARTITIONS {
        let hunt = hunt_in(name, partition, PARTITIONS);
        let read = run(
            cluster,
            &format!("event read --limit 0 --hunt {hunt} {flags}"),
        )
        .await;
        let events = read.documents();
        read.done();
        let first = events.first().map(Value::to_string).unwrap_or_default();
        assert!(
            first.contains("hunt_created"),
            "{hunt} starts with {first:?}"
        );
        let (exported, _) = run_text(cluster, &format!("event export --hunt {hunt} {flags}")).await;
        assert_eq!(exported.lines().count(), events.len(), "{hunt}");
        run_text(cluster, &format!("hunt export {hunt} {flags}")).await;
        hunts.insert(hunt, events);
    }
    hunts
}

async fn play_and_read(cluster: &Cluster, name: &str) -> Hunts {
    play_in_each(cluster, name).await;
    read(cluster, name, "").await
}

async fn assert_down(cluster: &Cluster, ids: &[u64]) {
    let health = run(cluster, "cluster health").await;
    for id in ids {
        assert_contains!(health.text(), &spec_of(cluster, *id).client_address());
    }
    health.unavailable("fault");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_cluster_keeps_its_newest_events_through_its_life() {
    // One node.
    let mut cluster = prepare(1, PARTITIONS, RETENTION);
    start_nodes(&mut cluster).await;
    let start = log_start(&cluster).await;
    write_positions(&cluster, OVERFLOW_MIB).await;
    deleted_past(&cluster, start).await;
    let newest = play_and_read(&cluster, "single").await;
    repeat(&cluster, "cluster health").await;
    assert_eq!(evidence(&cluster, "settings_differ").await, None);

    // Growth to three. The operator overlooks the warnings.
    grow(&mut cluster, RETENTION).await;
    repeat(&cluster, "cluster health").await;
    assert_eq!(read(&cluster, "single", "").await, newest);
    let warning = evidence(&cluster, "settings_differ").await.expect("found");
    assert_contains!(warning, r#""node_id":1"#, "lists only this node");
    assert_contains!(cluster.node(1).log(), "lists only this node");

    // The first disk is lost. The others then delete events that the dead node is known to have.
    destroy(&mut cluster, 1).await;
    start_refused(&mut cluster).await;
    assert_eq!(read(&cluster, "single", "").await, newest);
    let start = log_start(&cluster).await;
    write_positions(&cluster, OVERFLOW_MIB).await;
    deleted_past(&cluster, start).await;
    let newest = play_and_read(&cluster, "degraded").await;
    assert_down(&cluster, &[1]).await;

    // A replacement at another address, while the old address stays among the endpoints.
    let old_endpoints = cluster.endpoints();
    let node = start_waiting_with(&mut cluster, 4, RETENTION).await;
    repeat(&cluster, &format!("member replace 1 {}", newcomer(&node))).await;
    repeat(&cluster, "cluster health").await;
    let health = ask(&old_endpoints, "cluster health").await;
    assert_contains!(health.error, &old_endpoints[0], "is no member's address");
    assert_eq!(evidence(&cluster, "node_down").await, None);
    assert_eq!(read(&cluster, "degraded", "").await, newest);
    cluster.remove(1).await.expect("it has ended");
    let members = list_members(&mut cluster);

    // A backup, which outgrows the limit.
    let (backup, rate) = (cluster.dir().join("backup"), ["--rate", "1GB/s"]);
    back_up(&cluster, &backup, &rate).await.done();
    let start = log_start(&cluster).await;
    for _ in 0..6 {
        write_positions(&cluster, OVERFLOW_MIB / 6).await;
        back_up(&cluster, &backup, &rate).await.done();
    }
    let newest = play_and_read(&cluster, "saved").await;
    back_up(&cluster, &backup, &rate).await.done();
    repeat(&cluster, "cluster health").await;

    // Two nodes are lost.
    cluster.settled_digests().await.expect("settled");
    destroy(&mut cluster, 2).await;
    destroy(&mut cluster, 3).await;
    assert_down(&cluster, &[2, 3]).await;
    assert_eq!(read(&cluster, "saved", "--stale").await, newest);

    // A restore from the backup and the survivor. Retention then deletes the excess.
    cluster.node(4).stop().await.expect("stopped");
    let survivor = cluster.dir().join("survivor");
    fs::rename(node.data_dir(), &survivor).expect("moved");
    let flags = [
        "--from",
        text(&survivor),
        "--cluster-initial-members",
        &members,
    ];
    let restored = restore(&mut cluster, 2, &backup, &flags).await;
    restored.done_saying(&format!("node 4 at {}", node.peer_address()));
    cluster.start_all().expect("started");
    deleted_past(&cluster, start).await;
    repeat(&cluster, "cluster health").await;
    assert_eq!(read(&cluster, "saved", "").await, newest);
    play_and_read(&cluster, "restored").await;
    no_node_panicked(&cluster);
}
