//! Finding the members of a cluster, and their replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::{Client, ClientOptions, ConfigError, proto};

/// The time limit of a call to one node, so that a dead node is soon passed over.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// A member that has responded.
pub(super) struct Node {
    pub address: String,
    pub client: Client,
    pub status: proto::GetStatusResponse,
}

pub(super) fn replicas_of(
    nodes: &[Node],
    partition: u32,
) -> impl Iterator<Item = (&Node, &proto::PartitionStatus)> {
    nodes.iter().filter_map(move |node| {
        let mut all = node.status.partitions.iter();
        Some((node, all.find(|it| it.partition == partition)?))
    })
}

/// Returns whether most voters of `partition` are among `nodes`, so that it can take writes.
pub(super) fn has_quorum(nodes: &[Node], partition: u32) -> bool {
    let replicas = || replicas_of(nodes, partition);
    replicas().any(|(_, replica)| {
        let voters = || replica.members.iter().filter(|it| it.voter);
        let responds = |id| replicas().any(|(node, _)| node.status.node_id == id);
        2 * voters().filter(|it| responds(it.node_id)).count() > voters().count()
    })
}

/// Asks the members for their status, which lists their replicas.
pub(super) async fn survey(
    client: &Client,
    options: &ClientOptions,
    cluster_id: &str,
) -> Result<Vec<Node>, ConfigError> {
    let of_one = ClientOptions {
        follow_leader: false,
        timeout: options.timeout.min(NODE_TIMEOUT),
        ..options.clone()
    };
    let ask = |address: String| {
        let client = Client::connect([&address], of_one.clone())?;
        Ok::<_, ConfigError>(async move {
            let status = client.status().await.ok()?;
            (status.cluster_id == cluster_id).then_some(Node {
                address,
                client,
                status,
            })
        })
    };
    let known = client.known_nodes();
    let asked: Result<Vec<_>, _> = known.iter().cloned().map(ask).collect();
    let mut nodes = Vec::from_iter(join_all(asked?).await.into_iter().flatten());

    // A replica can have moved to a member that has joined since the client last asked.
    let members = replicas_of(&nodes, 0).flat_map(|(_, it)| &it.members);
    let mut joined = BTreeSet::from_iter(members.map(|it| it.client_address.clone()));
    joined.retain(|address| options.follow_leader && !known.contains(address));
    let asked = joined.into_iter().flat_map(ask);
    nodes.extend(join_all(asked).await.into_iter().flatten());
    Ok(nodes)
}
