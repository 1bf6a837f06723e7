//! Clusters that keep each partition on only some of their nodes.

mod clients;
mod commands;
mod moves;
mod recovery;

use std::time::Duration;

use huntlog_client::CallError;
use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::{
    ErrorReason, GetPlacementRequest, GetPlacementResponse, NodeAddress, PartitionPlacement,
    SetPlacementRequest,
};
use huntlog_jepsen::Cluster;

use crate::members::waits;
use crate::monitoring::CALM;
use crate::support::patient_client;

/// The time limit for all moves, on unoptimised nodes that share few cores.
const SETTLES_WITHIN: Duration = Duration::from_secs(180);

/// Environment variables for one node, such as [`ZONE`] and [`POOLS`].
pub(crate) type Settings<'a> = &'a [(&'a str, &'a str)];

/// The variable of `node.zone`.
pub(crate) const ZONE: &str = "HUNTLOG_NODE__ZONE";
/// The variable of `node.pools`.
pub(crate) const POOLS: &str = "HUNTLOG_NODE__POOLS";

/// Starts nodes 1 to `nodes` without placement. The first nodes get the `settings`, in order.
pub(crate) async fn start_unplaced(
    nodes: u64,
    partitions: u32,
    settings: &[Settings<'_>],
) -> Cluster {
    let cluster = Cluster::prepare(nodes, CALM).and_then(|it| it.with_partitions(partitions));
    let mut cluster = cluster.expect("files");
    for (node, settings) in cluster.nodes_mut().iter_mut().zip(settings) {
        for (variable, value) in *settings {
            node.set_env(variable, value);
        }
    }
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("ready");
    cluster
}

/// Does the same as [`start_unplaced`], then places three replicas of each partition, and waits
/// until they have settled. The healing delay is the default, which outlasts any test.
pub(crate) async fn start_placed(
    nodes: u64,
    partitions: u32,
    settings: &[Settings<'_>],
) -> Cluster {
    let cluster = start_unplaced(nodes, partitions, settings).await;
    place(&cluster, None).await;
    settled(&cluster).await;
    cluster
}

/// Asks for three replicas of each partition, and sets the healing delay if one is given.
pub(crate) async fn place(cluster: &Cluster, heal_after: Option<Duration>) {
    let request = SetPlacementRequest {
        replicas: 3,
        heal_after: heal_after.map(|delay| delay.try_into().expect("a short delay")),
    };
    let set = async || {
        let node = cluster.nodes().iter().find(|node| node.runs())?;
        let channel = cluster.channel(&node.spec().client_address()).await?;
        let mut admin = AdminServiceClient::new(channel);
        admin.set_placement(request).await.ok()
    };
    cluster.wait_for("placement", set).await.expect("set");
}

/// Starts the new node `id`, which may have been prepared, and adds it to the cluster. It does not
/// wait for moves.
pub(crate) async fn add_node(cluster: &mut Cluster, id: u64, settings: Settings<'_>) {
    let client = patient_client(cluster);
    if cluster.find(id).is_none() {
        cluster.prepare_node(id, CALM).expect("files");
    }
    let spec = cluster.node(id).spec();
    let address = NodeAddress {
        node_id: id,
        peer_address: spec.peer_address(),
        client_address: spec.client_address(),
    };
    for (variable, value) in settings {
        cluster.node(id).set_env(variable, value);
    }
    cluster.node(id).start().expect("started");
    waits(cluster, id).await;
    let added = persist(|| client.add_member(address.clone(), false)).await;
    added.expect("added");
}

/// Repeats a change of the members while it is refused because of a step of a move, or of a node
/// that responds late on a busy computer.
pub(crate) async fn persist<T, F>(change: impl Fn() -> F) -> Result<T, CallError>
where
    F: Future<Output = Result<T, CallError>>,
{
    let deadline = tokio::time::Instant::now() + SETTLES_WITHIN;
    loop {
        let result = change().await;
        let passing = [ErrorReason::ChangeInProgress, ErrorReason::NodeUnreachable];
        let is_passing = matches!(&result, Err(CallError::Refused(refusal))
            if passing.iter().any(|reason| refusal.reason == *reason));
        if !is_passing || tokio::time::Instant::now() >= deadline {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Asks the node `id` for the placement; `None` when it does not answer.
pub(crate) async fn placement_at(cluster: &Cluster, id: u64) -> Option<GetPlacementResponse> {
    let node = cluster.nodes().iter().find(|node| node.spec().id == id)?;
    let channel = cluster.channel(&node.spec().client_address()).await?;
    let mut admin = AdminServiceClient::new(channel);
    let asked = admin.get_placement(GetPlacementRequest {});
    let response = tokio::time::timeout(Duration::from_secs(2), asked).await;
    Some(response.ok()?.ok()?.into_inner())
}

/// Waits until no move is in progress or planned, and returns the placement.
pub(crate) async fn settled(cluster: &Cluster) -> GetPlacementResponse {
    settled_so(cluster, |_| true).await
}

/// Does the same as [`settled`], and also waits until the placement is as `is_wanted` says.
pub(crate) async fn settled_so(
    cluster: &Cluster,
    is_wanted: impl Fn(&GetPlacementResponse) -> bool,
) -> GetPlacementResponse {
    // The planner starts moves in rounds, so a placement is final only once it has outlasted some.
    const ROUNDS: Duration = Duration::from_secs(3);
    let voters = |placement: &GetPlacementResponse| {
        Vec::from_iter(placement.partitions.iter().map(|it| it.voter_ids.clone()))
    };
    let (mut last, mut since) = (None, tokio::time::Instant::now());
    let stable = async || {
        let placement = at_rest(cluster).await.filter(&is_wanted);
        let now = placement.as_ref().map(voters);
        if now != last {
            (last, since) = (now, tokio::time::Instant::now());
        }
        placement.filter(|_| since.elapsed() >= ROUNDS)
    };
    match cluster
        .wait_within(SETTLES_WITHIN, "the end of all moves", stable)
        .await
    {
        Ok(placement) => placement,
        Err(error) => panic!("{error}\n{:#?}", patient_client(cluster).placement().await),
    }
}

/// Returns the placement if no move is in progress, and every running node serves exactly its own
/// partitions.
async fn at_rest(cluster: &Cluster) -> Option<GetPlacementResponse> {
    let mut seen = None;
    for node in cluster
        .nodes()
        .iter()
        .filter(|it| it.runs() && !it.has_exited())
    {
        let id = node.spec().id;
        let placement = placement_at(cluster, id).await?;
        let is_placed = |it: &PartitionPlacement| {
            it.voter_ids == it.target_ids
                && it.voter_ids.len() == placement.replicas as usize
                && it.voter_ids.contains(&it.leader_id)
        };
        let own = placement.partitions.iter();
        let own = own.filter(|it| it.partition == 0 || it.voter_ids.contains(&id));
        let served = cluster.status(id).await?.partitions;
        let ready = served.iter().map(|it| it.ready.then_some(it.partition));
        if !placement.partitions.iter().all(is_placed)
            || !ready.eq(own.map(|it| Some(it.partition)))
        {
            return None;
        }
        seen = Some(placement);
    }
    seen
}
