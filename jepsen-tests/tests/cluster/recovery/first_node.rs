//! The first node of a grown cluster loses its disk, and still lists only itself (I48).

use std::fs;

use huntlog_jepsen::{Cluster, NodeSpec};

use super::{destroy, play, restore};
use crate::support::{
    as_member, assert_contains, bring_up, ended, ends_saying, prepare, run, start_nodes,
    start_waiting_with, until, waits,
};

/// Adds and promotes nodes 2 and 3. From now on, node 1 waits for former peers as in a release build.
pub(super) async fn grow(cluster: &mut Cluster, extra: &str) {
    cluster.node(1).set_env("JEPSEN_FORM_AT_ONCE", "0");
    for id in [2, 3] {
        let node = start_waiting_with(cluster, id, extra).await;
        repeat(cluster, &format!("member add {}", newcomer(&node))).await;
        repeat(cluster, &format!("member promote {id}")).await;
    }
    cluster.wait_ready().await.expect("ready");
}

pub(super) fn newcomer(node: &NodeSpec) -> String {
    let (peer, client) = (node.peer_address(), node.client_address());
    format!(
        "{} --peer-address {peer} --client-address {client}",
        node.id
    )
}

/// Repeats a command until it succeeds, as the manual's loops do.
pub(super) async fn repeat(cluster: &Cluster, line: &str) {
    let succeeds = async || (run(cluster, line).await.status == 0).then_some(());
    until(cluster, line, succeeds).await;
}

/// Starts node 1, and expects it to exit before it serves.
pub(super) async fn start_refused(cluster: &mut Cluster) {
    let node = cluster.node(1);
    fs::remove_file(node.spec().log_file()).expect("removed");
    node.start().expect("started");
    ends_saying(node, 4, &["a former peer has called", "it was emptied"]).await;
    let log = node.log();
    assert!(!log.contains("belongs to the cluster"), "I48: {log}");
}

/// Returns the evidence of one of the doctor's findings, as JSON.
pub(super) async fn evidence(cluster: &Cluster, condition: &str) -> Option<String> {
    let report = run(cluster, "doctor --fast").await;
    let mut findings = report.json()["findings"].as_array().expect("a list").iter();
    let finding = findings.find(|finding| finding["id"] == condition)?;
    Some(finding["evidence"].to_string())
}

async fn stop_peers(cluster: &mut Cluster) {
    for id in [2, 3] {
        cluster.node(id).kill().await.expect("killed");
    }
}

/// Restarts nodes 2 and 3. A node calls all its peers before it is ready.
async fn make_peers_call(cluster: &mut Cluster) {
    stop_peers(cluster).await;
    cluster.start_all().expect("started");
    let is_ready = async || cluster.is_ready(2).await.then_some(());
    until(cluster, "the old cluster", is_ready).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn an_emptied_first_node_stays_refused_until_it_is_restored() {
    let mut cluster = prepare(1, 1, "");
    cluster.secure("");
    start_nodes(&mut cluster).await;
    grow(&mut cluster, "").await;

    // The peers are calling at the first start, and silent at the second.
    destroy(&mut cluster, 1).await;
    start_refused(&mut cluster).await;
    stop_peers(&mut cluster).await;
    start_refused(&mut cluster).await;

    // Without any call, the node cannot know. It stops when the peers return, and they go on.
    destroy(&mut cluster, 1).await;
    bring_up(&mut cluster, 1).await;
    play(&cluster, "astray").await;
    run(&cluster, "cluster health").await.unavailable("fault");
    cluster.node(1).kill().await.expect("killed");
    bring_up(&mut cluster, 1).await;
    cluster.start_all().expect("started");
    assert_eq!(ended(cluster.node(1)).await, 4);
    cluster.wait_ready().await.expect("the others go on");
    start_refused(&mut cluster).await;

    // A restore recovers what it has acknowledged, and no call stops the restored cluster.
    let aside = cluster.dir().join("aside");
    fs::rename(cluster.node(1).spec().data_dir(), &aside).expect("moved");
    restore(&mut cluster, 1, &aside, &[]).await.done();
    let unlisted = [("HUNTLOG_CLUSTER__INITIAL_MEMBERS", "")];
    cluster.node(1).start_with(&unlisted).expect("started");
    waits(&cluster, 1).await;
    make_peers_call(&mut cluster).await;
    repeat(
        &cluster,
        &format!("cluster init {}", as_member(&cluster.nodes()[0])),
    )
    .await;
    make_peers_call(&mut cluster).await;
    cluster.wait_ready().await.expect("all go on");
    run(&cluster, "hunt scoreboard astray").await.done();

    // Node 1 is the odd one, although it is the first endpoint.
    let named = evidence(&cluster, "other_cluster").await.expect("found");
    assert_contains!(named, r#""node_id":1"#, "a second cluster");
    assert_eq!(named.matches("node_id").count(), 1, "{named}");
    let health = run(&cluster, "cluster health").await.text();
    assert_contains!(health, "node 1 belongs to another cluster");
}
