//! Backups, restores and older data directories of placed clusters.

use std::fs;
use std::path::Path;

use huntlog_client::{StartAll, VectorCursor};
use huntlog_jepsen::{Cluster, channel};
use huntlog_proto::peer::HelloRequest;
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use serde_json::{Value, json};

use super::{BALANCE_OFF, place, settled, start_unplaced};
use crate::recovery::{
    add_pool, back_up, dry_run, ends_of, events, lost, play, play_in_each, replicated, restore,
    verify,
};
use crate::support::{
    ask, bring_up, copy_dir, ends_saying, long_timeout_client, no_node_panicked, read_json,
    start_nodes, until,
};

/// Plays a hunt in each partition of the pool.
async fn play_in_pool(cluster: &Cluster, name: &str) {
    for turn in 0..3 {
        play(cluster, &format!("@late/{name}#{turn}")).await;
    }
}

fn manifest(backup: &Path) -> Value {
    read_json(&backup.join("backup.json"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_placed_cluster_with_a_pool_is_restored_from_its_survivors() {
    let mut cluster = start_unplaced(5, 2, &[]).await;
    let endpoints = cluster.endpoints();
    let (backup, partial) = (cluster.dir().join("backup"), cluster.dir().join("partial"));
    let client = long_timeout_client(&cluster);
    ask(&endpoints, "group create mailer").await.done();
    play_in_each(&cluster, "early").await;

    // Replicas leave nodes while a slow backup runs.
    let (first, ()) = tokio::join!(back_up(&cluster, &backup, &["--rate", "10KB"]), async {
        place(&cluster, None).await;
        settled(&cluster).await;
    });
    first.done_quietly();
    assert_eq!(manifest(&backup)["format"], 1);
    assert!(manifest(&backup).get("original_partitions").is_none());
    let before_pool = verify(&backup).await.done()["partitions"].take();

    // The same backup gains a pool, which a restore to an earlier time leaves out.
    add_pool(&cluster, "3").await;
    play_in_pool(&cluster, "first").await;
    let second = back_up(&cluster, &backup, &[]).await.done_quietly();
    assert!(
        second["partitions"][4]["end_offset"].as_u64() > Some(0),
        "{second}"
    );
    let time = events(&cluster).await[1]
        .last()
        .and_then(|it| it.committed_at);
    let time = time.expect("a time").to_string();
    let plan = dry_run(&[&backup], &["--to-time", &time]).await.done();
    assert_eq!(plan["left_out_partitions"], json!([2, 3, 4]));
    assert_eq!(
        plan["partitions"][1]["cut_offset"],
        before_pool[1]["cut_offset"]
    );

    // Partition 0 loses its quorum, and every partition keeps a replica.
    play_in_pool(&cluster, "second").await;
    let placement = settled(&cluster).await.partitions;
    let before = events(&cluster).await;
    replicated(&cluster, &ends_of(&before)).await;
    let ends = before.iter().map(|it| it.len().to_string());
    let ends = Vec::from_iter((0..).zip(ends).map(|(id, end)| format!("{id}:{end}")));
    let cursor = format!(
        "{}@{}",
        ends.join(","),
        client.cluster_id().await.expect("an id")
    );
    let cursor: VectorCursor = cursor.parse().expect("a cursor");
    let doomed = &placement[4].voter_ids;
    let mut voters = placement[0].voter_ids.clone();
    voters.sort_by_key(|id| !doomed.contains(id));
    for id in &voters[..2] {
        cluster.node(*id).kill().await.expect("killed");
    }
    back_up(&cluster, &backup, &["--stale"])
        .await
        .done_saying("did not respond");

    // Partition 4 loses all replicas.
    for id in doomed.iter().filter(|id| !voters[..2].contains(id)) {
        cluster.node(*id).kill().await.expect("killed");
    }
    let is_lost = |partition: usize| {
        let mut ids = placement[partition].voter_ids.iter();
        partition > 0 && ids.all(|id| doomed.contains(id) || voters[..2].contains(id))
    };
    back_up(&cluster, &partial, &["--stale", "--timeout", "3s"])
        .await
        .unavailable("partition 4");
    verify(&partial).await.failed(5, "--accept-loss");

    // No directory has everything, although each once had the original partitions.
    for id in 1..=5 {
        if cluster.node(id).runs() {
            cluster.node(id).kill().await.expect("killed");
        }
    }
    let outdated = (1..=5).find(|id| !placement[1].voter_ids.contains(id));
    let outdated = cluster
        .node(outdated.expect("two of five"))
        .spec()
        .data_dir();
    verify(&outdated).await.failed(5, "--accept-loss");

    for (source, flags) in [(&partial, &["--accept-loss"][..]), (&backup, &[])] {
        for id in 1..=5 {
            fs::remove_dir_all(cluster.node(id).spec().data_dir()).expect("removed");
        }
        let plan = restore(&mut cluster, 1, source, flags).await.done();
        start_nodes(&mut cluster).await;
        let client = long_timeout_client(&cluster);
        for (partition, after) in events(&cluster).await.iter().enumerate() {
            let is_lost = *source == partial && is_lost(partition);
            assert_eq!(lost(&plan).contains(&partition), is_lost, "{plan:#}");
            let expected = if is_lost { &[][..] } else { &before[partition] };
            assert!(after == expected, "partition {partition} of {source:?}");
        }
        assert_eq!(client.placement().await.expect("known").replicas, 0);
        play_in_pool(&cluster, "third").await;
        ask(&endpoints, "group create mailer").await.done();
        ask(&endpoints, "group resume mailer").await.done();

        // The cuts are known also when no node has all partitions any more.
        place(&cluster, None).await;
        settled(&cluster).await;
        let resumed = client.subscribe_all(StartAll::Cursor(cursor.clone()), None);
        assert_eq!(resumed.await.is_ok(), *source == backup);
        no_node_panicked(&cluster);
        for id in 1..=5 {
            cluster.node(id).kill().await.expect("killed");
        }
    }
}

/// Waits until `leader` remembers that `follower` has acknowledged entries of `partition`.
async fn remembers(cluster: &mut Cluster, leader: u64, follower: u64, partition: u32) {
    let request = HelloRequest {
        cluster_id: cluster.status(leader).await.expect("it runs").cluster_id,
        node_id: follower,
        ..HelloRequest::default()
    };
    let address = cluster.node(leader).spec().peer_address();
    let noted = async || {
        let mut peer = PeerServiceClient::new(channel(&address).await?);
        let hello = peer.hello(request.clone()).await.ok()?.into_inner();
        let mut all = hello.remembered.into_iter();
        all.find(|it| it.partition == partition)?.log_id
    };
    until(cluster, "the follower's progress", noted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_from_before_a_pool_is_refused_where_a_peer_remembers_the_pool() {
    let mut cluster = start_unplaced(3, 1, &[&[BALANCE_OFF][..]; 3]).await;
    let first = cluster.leader().await.expect("a leader");
    let (witness, victim) = (first % 3 + 1, (first + 1) % 3 + 1);
    let data_dir = cluster.node(victim).spec().data_dir();
    let copy = cluster.dir().join("copy");
    cluster.node(victim).stop().await.expect("stopped");
    copy_dir(&data_dir, &copy);
    bring_up(&mut cluster, victim).await;

    let all = cluster.endpoints();
    ask(&all, "pool add late --partitions=1 --force")
        .await
        .done();
    let transfer = format!("leader transfer --partition=1 --to={witness}");
    ask(&all, &transfer).await.done();
    remembers(&mut cluster, witness, victim, 1).await;

    // The leader of partition 0 would refuse the copy for that partition's sake.
    for id in [victim, first] {
        cluster.node(id).kill().await.expect("killed");
    }
    fs::remove_dir_all(&data_dir).expect("removed");
    copy_dir(&copy, &data_dir);
    cluster.node(victim).start().expect("started");
    ends_saying(cluster.node(victim), 4, &["older copy", "of partition 1"]).await;
}
