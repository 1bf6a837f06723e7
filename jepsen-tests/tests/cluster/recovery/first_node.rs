//! The first node of a grown cluster loses its disk, and still lists only itself (I48).

use std::fs;

use huntlog_jepsen::{Cluster, NodeSpec};

use super::{destroy, play, restore};
use crate::support::{
    HUNT, as_member, ask, assert_contains, bring_up, client_of, edit_file, ended, endpoints_of,
    ends_saying, open_hunt, prepare, run, spec_of, start_nodes, start_waiting_with, until, waits,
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

    // Node 1 is the odd one, although it is the first endpoint.
    let named = evidence(&cluster, "other_cluster").await.expect("found");
    assert_contains!(named, r#""node_id":1"#, "a second cluster");
    assert_eq!(named.matches("node_id").count(), 1, "{named}");
    let health = run(&cluster, "cluster health").await.text();
    assert_contains!(health, "node 1 belongs to another cluster");
    stop_peers(&mut cluster).await;
    run(&cluster, "hunt scoreboard astray").await.done();
}

/// Grows a cluster from node 1, and replaces that node by node 4 after the loss of its disk.
async fn replace_first_node(cluster: &mut Cluster, takes_address: bool) {
    start_nodes(cluster).await;
    grow(cluster, "").await;
    destroy(cluster, 1).await;
    let node = match takes_address {
        false => start_waiting_with(cluster, 4, "").await,
        true => {
            let (id, dir) = (4, cluster.dir().join("node4"));
            let spec = NodeSpec {
                id,
                dir,
                ..spec_of(cluster, 1).clone()
            };
            cluster.prepare_spec(spec.clone(), "").expect("files");
            cluster.node(4).start().expect("started");
            waits(cluster, 4).await;
            spec
        }
    };
    repeat(cluster, &format!("member replace 1 {}", newcomer(&node))).await;
}

/// Starts node 1 on an empty directory, and expects it to be stopped.
async fn return_empty(cluster: &mut Cluster) {
    let node = cluster.node(1);
    fs::remove_file(node.spec().log_file()).expect("removed");
    node.start().expect("started");
    ends_saying(node, 4, &["a former peer has called"]).await;
    destroy(cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_first_node_is_refused_by_members_that_never_met_it() {
    let mut cluster = prepare(1, 1, "");
    cluster.secure("");
    replace_first_node(&mut cluster, false).await;
    return_empty(&mut cluster).await;

    // Node 4 knows it from the others, and from its own disk after a restart.
    let address = spec_of(&cluster, 1).peer_address();
    let file = spec_of(&cluster, 4).data_dir().join("identity");
    let names_it = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(&address);
    let is_stored = async || fs::read(&file).is_ok_and(names_it).then_some(());
    until(&cluster, "the stored first node", is_stored).await;
    stop_peers(&mut cluster).await;
    cluster.node(4).kill().await.expect("killed");
    cluster.node(4).start().expect("started");
    return_empty(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_first_node_is_refused_after_its_successor_at_the_same_address() {
    let mut cluster = prepare(1, 1, "");
    replace_first_node(&mut cluster, true).await;
    destroy(&mut cluster, 4).await;
    start_refused(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_removed_first_nodes_address_serves_other_clusters() {
    let mut cluster = prepare(1, 1, "");
    replace_first_node(&mut cluster, false).await;
    let file = spec_of(&cluster, 1).config_file();
    let old = fs::read_to_string(&file).expect("readable");
    let address = spec_of(&cluster, 1).peer_address();
    let name = cluster.status(2).await.expect("it responds").cluster_name;
    for (from, to) in [
        (format!("name = \"{name}\""), "name = \"other\""),
        // A cluster of the same name that has been given the IP address.
        (
            format!("peer_address = \"{address}\""),
            "peer_address = \"localhost:7651\"",
        ),
    ] {
        assert_contains!(old, &from);
        edit_file(file.clone(), |_| old.replace(&from, to));
        bring_up(&mut cluster, 1).await;
        let audit = spec_of(&cluster, 1).data_dir().join("audit.log");
        let is_greeted = async || {
            fs::read_to_string(&audit)
                .ok()
                .filter(|it| it.contains("outsider"))
        };
        until(&cluster, "a greeting", is_greeted).await;
        ask(&endpoints_of(&cluster, &[1]), "cluster health")
            .await
            .done();
        destroy(&mut cluster, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_pass_over_a_first_node_that_no_greeting_reaches() {
    let mut cluster = prepare(1, 1, "");
    replace_first_node(&mut cluster, false).await;
    // As if a firewall had closed its peer port.
    let closed = spec_of(&cluster, 1).peer_address().replace("7651", "7659");
    let environment = [("HUNTLOG_LISTEN__PEER", closed.as_str())];
    cluster.node(1).start_with(&environment).expect("started");
    cluster.wait_ready().await.expect("two clusters");

    open_hunt(&client_of(&cluster)).await;
    play(&cluster, "by-huntctl").await;
    for hunt in [HUNT, "by-huntctl"] {
        let show = format!("hunt scoreboard {hunt}");
        ask(&endpoints_of(&cluster, &[2]), &show).await.done();
        ask(&endpoints_of(&cluster, &[1]), &show)
            .await
            .refused("NOT_FOUND");
    }
}
