//! Partitions that have filled the memory one after the other.

use huntlog_client::proto::ErrorReason;
use huntlog_client::{Client, event};
use huntlog_jepsen::Cluster;

use super::growth::refusal_of;
use super::{PATIENCE, assert_alive};
use crate::support::{
    created, endpoints_of, hunt_in, limit_memory, long_timeout_client, prepare, run, until,
    until_within, with_node,
};

const PARTITIONS: u32 = 4;

async fn fill_and_delete(cluster: &Cluster, client: &Client, hunt: &str) {
    // The memory of the last hunt may not be free yet.
    let create = async || {
        let events = vec![created(hunt), event::hunt_opened(hunt)];
        client.append_keyed(hunt, events).await.ok()
    };
    until(cluster, "room for a hunt", create).await;
    for step in 0.. {
        let register = |number| event::player_registered(hunt, &format!("p{step}-{number}"), "");
        let events = (0..4_000).map(register).collect();
        if let Err(error) = client.append_keyed(&format!("{hunt}-{step}"), events).await {
            assert_eq!(refusal_of(&error).reason, ErrorReason::NoRoom);
            break;
        }
    }
    run(cluster, &format!("hunt cancel {hunt}")).await.done();
    run(cluster, &format!("hunt delete {hunt} --yes"))
        .await
        .done();
}

/// A start, and a new node, replay all partitions at once. The deleted hunts do not fit together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn deleted_hunts_stop_neither_a_restart_nor_a_new_node() {
    // The nodes end before their groups.
    let _groups;
    let mut cluster = prepare(3, PARTITIONS, "");
    let newcomer = cluster.prepare_node(4, "").expect("files").clone();
    _groups = limit_memory(&mut cluster, &[256; 4]);
    start_founders(&mut cluster).await;
    let client = long_timeout_client(&cluster);
    for partition in 0..PARTITIONS {
        fill_and_delete(&cluster, &client, &hunt_in("crowd", partition, PARTITIONS)).await;
    }

    for id in 1..=3 {
        cluster.node(id).kill().await.expect("killed");
    }
    start_founders(&mut cluster).await;

    cluster.node(3).kill().await.expect("killed");
    cluster.node(4).start().expect("started");
    let endpoints = endpoints_of(&cluster, &[1, 2]);
    // The command may give up before the node has its snapshots, and is then repeated.
    let replace = async || {
        let answer = with_node(&endpoints, "member replace 3", &newcomer).await;
        (answer.status == 0).then_some(())
    };
    until_within(&cluster, PATIENCE / 4, "the replacement", replace).await;
    let ready = cluster.wait_ready_within(PATIENCE / 4).await;
    ready.expect("I54: the new node catches up");
    assert_alive(&cluster);
}

async fn start_founders(cluster: &mut Cluster) {
    for id in 1..=3 {
        cluster.node(id).start().expect("started");
    }
    cluster.wait_ready().await.expect("I54: no node dies");
}
