//! Progress on imperfect networks (I31 to I33), in namespaces. The nodes have the default timers,
//! except in the tests of names.

mod cuts;
mod firewalls;
mod names;
mod slow_links;

use huntlog_client::ClientOptions;
use huntlog_jepsen::Cluster;
use huntlog_jepsen::liveness::Probe;

use crate::support::get;

/// Returns the leader, and the other nodes.
async fn roles(cluster: &Cluster) -> (u64, Vec<u64>) {
    let leader = cluster.leader().await.expect("a leader");
    let ids = cluster.nodes().iter().map(|node| node.spec().id);
    (leader, ids.filter(|id| *id != leader).collect())
}

/// Opens a probe whose time limits allow for a busy machine. The simulation checks the exact ones.
pub(crate) async fn probe(cluster: &Cluster) -> Probe {
    let nodes = Vec::from_iter((1..).zip(cluster.endpoints()));
    let probe = Probe::open(&nodes, "probe".to_owned(), ClientOptions::default).await;
    let mut probe = probe.expect("there is no fault yet");
    probe.slack = 3.0;
    probe
}

/// Returns those of `ids` whose `/readyz` responds with 200.
async fn ready_among(cluster: &Cluster, ids: &[u64]) -> Vec<u64> {
    let mut ready = Vec::new();
    for spec in cluster.nodes().iter().map(|node| node.spec()) {
        if ids.contains(&spec.id) {
            let response = get(&spec.admin_address(), "/readyz").await;
            ready.extend(response.starts_with("HTTP/1.1 200").then_some(spec.id));
        }
    }
    ready
}
