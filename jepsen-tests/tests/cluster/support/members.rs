//! Nodes that join or leave a cluster.

use huntlog_client::proto::NodeAddress;
use huntlog_jepsen::{Cluster, NodeProcess, NodeSpec};

use super::{Answer, ask, ends_saying, until};

/// Runs the huntctl command `line` with the id and the addresses of `node` as arguments.
pub(crate) async fn with_node(endpoints: &[String], line: &str, node: &NodeSpec) -> Answer {
    let (id, peer, client) = (node.id, node.peer_address(), node.client_address());
    let line = format!("{line} {id} --peer-address {peer} --client-address {client}");
    ask(endpoints, &line).await
}

/// Starts a new node, and returns once it waits to be given a cluster.
pub(crate) async fn start_waiting(cluster: &mut Cluster, id: u64) -> NodeSpec {
    start_waiting_with(cluster, id, "").await
}

/// Does the same as [`start_waiting`], with `extra` in the node's configuration.
pub(crate) async fn start_waiting_with(cluster: &mut Cluster, id: u64, extra: &str) -> NodeSpec {
    let spec = cluster.prepare_node(id, extra).expect("files").clone();
    cluster.node(id).start().expect("started");
    waits(cluster, id).await;
    spec
}

/// Waits until the node listens, and waits to be given a cluster.
pub(crate) async fn waits(cluster: &Cluster, id: u64) {
    let is_waiting = async || {
        cluster
            .status(id)
            .await
            .filter(|it| it.cluster_id.is_empty())
    };
    until(cluster, "a node without a cluster", is_waiting).await;
}

/// Sets `cluster.initial_members` to the present nodes from their next start on, and returns it.
pub(crate) fn list_members(cluster: &mut Cluster) -> String {
    let members = cluster.nodes().iter().map(|node| {
        let spec = node.spec();
        let (id, peer, client) = (spec.id, spec.peer_address(), spec.client_address());
        format!("{{id={id}, peer_address='{peer}', client_address='{client}'}}")
    });
    let list = format!("[{}]", Vec::from_iter(members).join(", "));
    for node in cluster.nodes_mut() {
        node.set_env("HUNTLOG_CLUSTER__INITIAL_MEMBERS", &list);
    }
    list
}

/// The node as an argument of `cluster init`.
pub(crate) fn as_member(node: &NodeProcess) -> String {
    let spec = node.spec();
    let (peer, client) = (spec.peer_address(), spec.client_address());
    format!("--member={}={peer},{client}", spec.id)
}

/// The `cluster init` command for all nodes of the cluster.
pub(crate) fn init_line(cluster: &Cluster) -> String {
    let members = Vec::from_iter(cluster.nodes().iter().map(as_member));
    format!("cluster init {}", members.join(" "))
}

pub(crate) fn address_of(node: &NodeSpec) -> NodeAddress {
    NodeAddress {
        node_id: node.id,
        peer_address: node.peer_address(),
        client_address: node.client_address(),
    }
}

/// Waits until the removed node has ended by itself and has logged the reason.
pub(crate) async fn ends_removed(cluster: &mut Cluster, id: u64) {
    ends_saying(cluster.node(id), 4, &["was removed from cluster"]).await;
}
