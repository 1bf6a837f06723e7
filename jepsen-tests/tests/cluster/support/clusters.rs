//! Starts clusters, finds their nodes, and waits for their state.

use std::time::Duration;

use huntlog_client::{Client, ClientOptions};
pub(crate) use huntlog_jepsen::LONG_TIMERS;
use huntlog_jepsen::{Cluster, NodeProcess, NodeSpec};

/// Writes the configurations of a cluster, which end in `extra`.
pub(crate) fn prepare(nodes: u64, partitions: u32, extra: &str) -> Cluster {
    let cluster = Cluster::prepare(nodes, extra).expect("files");
    cluster.with_partitions(partitions).expect("files")
}

/// Starts the nodes that do not run, and waits until all are ready.
pub(crate) async fn start_nodes(cluster: &mut Cluster) {
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("ready");
}

/// Starts one node, and waits until all that run are ready.
pub(crate) async fn bring_up(cluster: &mut Cluster, id: u64) {
    cluster.node(id).start().expect("started");
    cluster.wait_ready().await.expect("ready");
}

/// Prepares nodes that run the release `name`, which must be built.
pub(crate) fn prepare_release(name: &str, nodes: u64, partitions: u32) -> Cluster {
    let old = super::old_release(name);
    let mut cluster = prepare(nodes, partitions, LONG_TIMERS);
    for node in cluster.nodes_mut() {
        node.set_program(&old);
    }
    cluster
}

/// Does the same as [`bring_up`], with this release's program.
pub(crate) async fn upgrade_node(cluster: &mut Cluster, id: u64) {
    let new = huntlog_jepsen::binary("huntlog-node").expect("built");
    cluster.node(id).set_program(&new);
    bring_up(cluster, id).await;
}

/// Starts a cluster with one partition, whose configurations end in `extra`.
pub(crate) async fn start_cluster(nodes: u64, extra: &str) -> Cluster {
    let mut cluster = prepare(nodes, 1, extra);
    start_nodes(&mut cluster).await;
    cluster
}

/// Starts three nodes, each on a loop disk of its own.
pub(crate) async fn start_on_disks(disk_bytes: u64) -> Cluster {
    let mut cluster = prepare(3, 1, "");
    for id in 1..=3 {
        cluster.add_disk(id, disk_bytes).expect("a disk");
    }
    start_nodes(&mut cluster).await;
    cluster
}

/// Waits until `condition` is met. Panics with the nodes' last lines after half a minute.
pub(crate) async fn until<T>(
    cluster: &Cluster,
    what: &str,
    condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let met = cluster.wait_for(what, condition).await;
    met.unwrap_or_else(|error| panic!("{error}"))
}

/// Does the same as [`until`], for at most `limit`.
pub(crate) async fn until_within<T>(
    cluster: &Cluster,
    limit: Duration,
    what: &str,
    condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let met = cluster.wait_within(limit, what, condition).await;
    met.unwrap_or_else(|error| panic!("{error}"))
}

pub(crate) fn spec_of(cluster: &Cluster, id: u64) -> &NodeSpec {
    let mut specs = cluster.nodes().iter().map(NodeProcess::spec);
    specs.find(|spec| spec.id == id).expect("a node")
}

/// The term of partition 0 on the node `id`.
pub(crate) async fn term_on(cluster: &Cluster, id: u64) -> u64 {
    cluster.replica(id, 0).await.expect("it responds").term
}

pub(crate) fn endpoints_of(cluster: &Cluster, ids: &[u64]) -> Vec<String> {
    let nodes = cluster.nodes().iter();
    nodes
        .filter(|node| ids.contains(&node.spec().id))
        .map(|node| node.spec().client_address())
        .collect()
}

/// Connects with the default options.
pub(crate) fn client_of(cluster: &Cluster) -> Client {
    Client::connect(cluster.endpoints(), ClientOptions::default()).expect("addresses")
}

/// Connects with a timeout that outlasts failovers and catching up.
pub(crate) fn long_timeout_client(cluster: &Cluster) -> Client {
    let options = ClientOptions {
        timeout: Duration::from_secs(120),
        ..ClientOptions::default()
    };
    Client::connect(cluster.endpoints(), options).expect("addresses")
}

/// Connects to one address, and stays there when another node leads.
pub(crate) fn direct_client(address: &str) -> Client {
    let options = ClientOptions {
        follow_leader: false,
        ..ClientOptions::default()
    };
    Client::connect([address], options).expect("an address")
}

/// Checks that no node logged "panicked at". Expected panics in libraries are caught, and logged
/// without those words.
pub(crate) fn no_node_panicked(cluster: &Cluster) {
    for node in cluster.nodes() {
        let log = node.log();
        let line = log.lines().find(|line| line.contains("panicked at"));
        assert_eq!(line, None, "node {}", node.spec().id);
    }
}

pub(crate) fn no_node_logged_an_error(cluster: &Cluster) {
    no_node_panicked(cluster);
    for node in cluster.nodes() {
        let log = node.log();
        let error = log.lines().find(|line| line.contains("\"ERROR\""));
        assert_eq!(error, None, "node {}", node.spec().id);
    }
}
