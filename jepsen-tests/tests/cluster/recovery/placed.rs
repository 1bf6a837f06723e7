//! A restore by a plan, in which each node writes only its share of the partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use huntlog_client::CallError;
use huntlog_client::proto::{ErrorReason, ReadRequest};
use huntlog_jepsen::Cluster;

use super::{add_pool, back_up, destroy, events, play, play_in_each, restore, restore_from, text};
use crate::placement::{persist, place, settled};
use crate::support::{
    LONG_TIMERS, copy_dir, edit_file, ends_removed, long_timeout_client, no_node_panicked, prepare,
    start_nodes,
};

const ZONES: [&str; 5] = ["a", "a", "b", "b", "c"];
/// Three original partitions, and two of a pool.
const PARTITIONS: u32 = 5;

/// Prepares five nodes. Their zones are in their files, which is where a plan reads them.
fn prepare_in_zones() -> Cluster {
    let cluster = prepare(5, 3, LONG_TIMERS);
    for (node, zone) in cluster.nodes().iter().zip(ZONES) {
        let section = format!("[node]\nzone = \"{zone}\"\n");
        edit_file(node.spec().config_file(), |config| {
            config.replace("[node]\n", &section)
        });
    }
    cluster
}

async fn play_everywhere(cluster: &Cluster, name: &str) {
    play_in_each(cluster, name).await;
    for turn in 0..2 {
        play(cluster, &format!("@late/{name}#{turn}")).await;
    }
}

/// Writes a plan for the nodes of `cluster`. Returns its path, and the partitions of each node.
async fn write_plan(cluster: &Cluster, source: &Path) -> (PathBuf, BTreeMap<u64, BTreeSet<u32>>) {
    let plan = cluster.dir().join("plan.json");
    let configs = Vec::from_iter(cluster.nodes().iter().map(|it| it.spec().config_file()));
    let mut flags = vec!["--write-plan", text(&plan), "--members"];
    flags.extend(configs.iter().map(|it| text(it)));
    let written = restore_from(&[source], &flags).await.done();
    let mut shares = BTreeMap::new();
    for member in written["members"].as_array().expect("a list") {
        let share = serde_json::from_value(member["partitions"].clone());
        let mut share: BTreeSet<u32> = share.expect("numbers");
        share.insert(0);
        shares.insert(member["id"].as_u64().expect("an id"), share);
    }
    (plan, shares)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn nodes_that_restore_their_shares_form_a_placed_cluster() {
    let mut cluster = prepare_in_zones();
    start_nodes(&mut cluster).await;
    place(&cluster, None).await;
    settled(&cluster).await;
    add_pool(&cluster, "2").await;
    play_everywhere(&cluster, "first").await;
    let backup = cluster.dir().join("backup");
    back_up(&cluster, &backup, &[]).await.done();
    let before = events(&cluster).await;
    let old_client = long_timeout_client(&cluster);
    old_client.cluster_id().await.expect("an id");
    for id in 1..=5 {
        destroy(&mut cluster, id).await;
    }

    // Each node gets only the files of its share.
    let (plan, shares) = write_plan(&cluster, &backup).await;
    for (id, share) in &shares {
        let partial = cluster.dir().join(format!("partial-{id}"));
        copy_dir(&backup, &partial);
        for partition in (0..PARTITIONS).filter(|it| !share.contains(it)) {
            let segment = partial.join(format!("p{partition}-000001.segment"));
            fs::remove_file(segment).expect("removed");
        }
        let done = restore(&mut cluster, *id, &partial, &["--plan", text(&plan)]).await;
        done.done();
        let found = cluster.node(*id).inspect().await.expect("inspected");
        let stored = found["partitions"].as_array().expect("a list").iter();
        let stored = stored.map(|it| it["partition"].as_u64());
        let planned = share.iter().map(|it| Some(u64::from(*it)));
        assert!(stored.eq(planned), "{share:?}: {found:#}");
    }

    for node in cluster.nodes_mut().iter_mut().rev() {
        node.start().expect("started");
    }
    cluster.wait_ready().await.expect("ready");
    let placement = settled(&cluster).await;
    assert_eq!(placement.replicas, 3);
    for it in &placement.partitions[1..] {
        let hosts = (1..=5_u64).filter(|id| shares[id].contains(&it.partition));
        assert_eq!(it.voter_ids, Vec::from_iter(hosts));
        let zones = (1..).zip(ZONES).filter(|(id, _)| it.voter_ids.contains(id));
        assert!(zones.map(|(_, zone)| zone).eq(["a", "b", "c"]), "{it:?}");
    }
    assert!(events(&cluster).await == before);
    let old_client = old_client.at(1);
    let read = old_client.read(ReadRequest::default()).next_page().await;
    assert!(
        matches!(&read, Err(CallError::Refused(it)) if it.reason == ErrorReason::HistoryForked),
        "{read:?}"
    );
    play_everywhere(&cluster, "second").await;
    for node in cluster.nodes() {
        let audit = fs::read_to_string(node.spec().data_dir().join("audit.log"));
        assert!(!audit.expect("there").contains("move a replica"));
    }

    // The restored replicas can move.
    let (before, client) = (events(&cluster).await, long_timeout_client(&cluster));
    let removed = persist(|| client.remove_member(4, false)).await;
    removed.expect("removed");
    ends_removed(&mut cluster, 4).await;
    settled(&cluster).await;
    assert!(events(&cluster).await == before);
    no_node_panicked(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_plan_refuses_other_nodes_older_sources_and_a_second_use() {
    let old = Cluster::start_partitioned(1, 3).await.expect("a cluster");
    let (older, backup) = (old.dir().join("older"), old.dir().join("backup"));
    back_up(&old, &older, &[]).await.done();
    play_in_each(&old, "first").await;
    back_up(&old, &backup, &[]).await.done();
    let mut cluster = prepare_in_zones();
    let (plan, _) = write_plan(&cluster, &backup).await;
    let flags = ["--plan", text(&plan)];
    let data_dir = cluster.node(2).spec().data_dir();

    let foreign_node = cluster.prepare_node(6, "").expect("files").data_dir();
    let refused = restore(&mut cluster, 6, &backup, &flags).await;
    refused.misused("plan");
    let refused = restore(&mut cluster, 2, &older, &flags).await;
    refused.failed(5, "partition 0");
    assert!(!foreign_node.exists() && !data_dir.exists());

    // A node that is restored twice would forget its votes and what it has acknowledged.
    restore(&mut cluster, 2, &backup, &flags).await.done();
    assert!(cluster.dir().join("plan.json.node2.done").exists());
    fs::remove_dir_all(&data_dir).expect("removed");
    let refused = restore(&mut cluster, 2, &backup, &flags).await;
    refused.misused("plan");
    assert!(!data_dir.exists());
}
