//! The directories of a whole cluster of 0.10.0, in `tests/data/v10/cluster.tar.xz`.
//!
//! The programs of 0.10.0 wrote them, and gave the answers in `cluster.json`. The cluster has three
//! original partitions and a pool of two, with one hunt in each. Play began on all nodes, and went on
//! after `placement set --replicas 3`. A cluster needs four nodes for that to leave dormant replicas.
//! Every node took snapshots before the last two events of each hunt.
//!
//! A worker of the group `mailer` handled all but the last event of each hunt. It also missed the
//! event before that in `pier`, whose key is held.

use std::collections::BTreeSet;

use huntlog_client::{Done, NotDone, WorkerOptions, event};
use huntlog_jepsen::Cluster;
use huntlog_machine::LATEST_LEVEL;
use serde_json::Value;
use tokio::sync::mpsc;

use crate::support::{
    Acknowledged, StoredCluster, append, assert_answers, bring_up, check_all_nodes, fixture,
    long_timeout_client, metric_of, no_node_logged_an_error, offsets_of, read_json, run, spec_of,
    start_nodes, until,
};

/// The hunt of each partition.
const HUNTS: [&str; 5] = ["buoy", "pier", "cove", "@side/cove", "@side/pier"];
/// The number of stored events in each partition.
const EVENTS: u64 = 10;

async fn unpack() -> StoredCluster {
    StoredCluster::unpack(&fixture(10, "cluster.tar.xz"), 0, 4, 3).await
}

fn answers() -> Value {
    read_json(&fixture(10, "cluster.json"))
}

/// Lets `ada` solve her last clue in every hunt.
async fn play_on(cluster: &Cluster) {
    let client = long_timeout_client(cluster);
    for hunt in HUNTS {
        let solve = event::clue_attempted(hunt, "ada", "buoy", "twelve");
        assert_eq!(offsets_of(&append(&client, vec![solve]).await), [EVENTS]);
    }
}

/// Checks that every replica has the results of [`play_on`].
async fn check_replicas(cluster: &Cluster) {
    for hunt in HUNTS {
        let board = run(cluster, &format!("hunt scoreboard {hunt}")).await;
        let first = &board.done()["rows"][0];
        assert_eq!(
            (&first["player"], &first["points"]),
            (&"ada".into(), &45.into())
        );
    }
    check_all_nodes(cluster, &Acknowledged::new()).await;
    no_node_logged_an_error(cluster);
}

/// Works for the group until it has no lag. Returns the partitions and offsets of its deliveries.
async fn work_off(cluster: &Cluster) -> BTreeSet<(u32, u64)> {
    let (sender, mut delivered) = mpsc::unbounded_channel();
    let worker = long_timeout_client(cluster).worker("mailer", WorkerOptions::default());
    let working = worker.run(move |delivery| {
        for event in delivery.events {
            sender.send((event.partition, event.offset)).expect("open");
        }
        async { Ok::<_, NotDone>(Done::default()) }
    });
    let has_no_lag = async || {
        let group = run(cluster, "group get mailer").await;
        (group.status == 0 && group.json()["lag_events"] == 0).then_some(())
    };
    tokio::select! {
        ended = working => panic!("the worker has ended: {ended:?}"),
        () = until(cluster, "a group without lag", has_no_lag) => {}
    }
    std::iter::from_fn(|| delivered.try_recv().ok()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_placed_cluster_of_0_10_0_opens_with_all_its_data_and_goes_on() {
    let mut stored = unpack().await;
    let cluster = &mut stored.cluster;
    start_nodes(cluster).await;
    assert_answers(cluster, &answers()).await;
    for id in 1..=4 {
        let has_dormant = async || {
            let bytes = metric_of(spec_of(cluster, id), "huntlog_dormant_bytes").await;
            (bytes > 0.0).then_some(())
        };
        until(cluster, "a dormant replica", has_dormant).await;
    }

    run(cluster, "cluster finalize").await.done();
    for id in 1..=4 {
        let is_raised = async || {
            let mut replicas = cluster.status(id).await?.partitions.into_iter();
            (replicas.all(|it| it.feature_level == LATEST_LEVEL)).then_some(())
        };
        until(cluster, "the latest level", is_raised).await;
    }
    assert_answers(cluster, &answers()).await;

    play_on(cluster).await;
    run(cluster, "group release mailer pier").await.done();
    let unhandled = (0..5).flat_map(|partition| [(partition, EVENTS - 1), (partition, EVENTS)]);
    let unhandled = BTreeSet::from_iter(unhandled.chain([(1, EVENTS - 2)]));
    assert_eq!(work_off(cluster).await, unhandled);
    check_replicas(cluster).await;
}

/// Node 2 is a voter of partition 0, and of three others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_placed_cluster_of_0_10_0_opens_without_one_of_its_nodes() {
    let mut stored = unpack().await;
    let cluster = &mut stored.cluster;
    for id in [1, 3, 4] {
        cluster.node(id).start().expect("started");
    }
    cluster.wait_ready().await.expect("ready");
    assert_answers(cluster, &answers()).await;
    play_on(cluster).await;
    bring_up(cluster, 2).await;
    check_replicas(cluster).await;
}
