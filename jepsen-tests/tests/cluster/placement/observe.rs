//! The placement as the nodes show it, and the planner's decisions.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::{
    GetPlacementRequest, GetPlacementResponse, PartitionPlacement, PlacementState,
};
use huntlog_jepsen::Cluster;
use serde_json::Value;

use super::SETTLES_WITHIN;
use crate::support::{get, long_timeout_client, until};

/// Returns the number of replicas on the node `id`.
pub(super) fn share(placement: &GetPlacementResponse, id: u64) -> usize {
    let partitions = placement.partitions.iter();
    partitions.filter(|it| it.voter_ids.contains(&id)).count()
}

pub(super) fn voters(placement: &GetPlacementResponse) -> Vec<&[u64]> {
    Vec::from_iter(placement.partitions.iter().map(|it| &it.voter_ids[..]))
}

/// Returns the time for which the node `id` has not responded; `None` if it responds.
pub(super) fn silence(placement: &GetPlacementResponse, id: u64) -> Option<Duration> {
    let node = placement.nodes.iter().find(|it| it.node_id == id)?;
    node.silent_for?.try_into().ok()
}

/// Asks the node `id` for the placement; `None` when it does not answer.
async fn placement_at(cluster: &Cluster, id: u64) -> Option<GetPlacementResponse> {
    let node = cluster.nodes().iter().find(|node| node.spec().id == id)?;
    let channel = cluster.channel(&node.spec().client_address()).await?;
    let mut admin = AdminServiceClient::new(channel);
    let asked = admin.get_placement(GetPlacementRequest {});
    let response = tokio::time::timeout(Duration::from_secs(2), asked).await;
    Some(response.ok()?.ok()?.into_inner())
}

/// Waits until the node `id` shows a placement that `is_wanted`, and returns it.
pub(super) async fn shown_so(
    cluster: &Cluster,
    id: u64,
    what: &str,
    is_wanted: impl Fn(&GetPlacementResponse) -> bool,
) -> GetPlacementResponse {
    let shown = async || placement_at(cluster, id).await.filter(&is_wanted);
    match cluster.wait_within(SETTLES_WITHIN, what, shown).await {
        Ok(placement) => placement,
        Err(error) => panic!("{error}\n{:#?}", placement_at(cluster, id).await),
    }
}

/// Waits until node 1 shows that the planner is blocked, and that `partition` is so because of
/// `cause`.
pub(super) async fn blocked_by(
    cluster: &Cluster,
    partition: usize,
    cause: &str,
) -> GetPlacementResponse {
    let what = format!("partition {partition} being blocked by `{cause}`");
    shown_so(cluster, 1, &what, |it| {
        it.state() == PlacementState::Blocked && it.partitions[partition].blocked.contains(cause)
    })
    .await
}

/// Waits until the planner is done, and returns the placement.
pub(crate) async fn settled(cluster: &Cluster) -> GetPlacementResponse {
    settled_so(cluster, |_| true).await
}

/// Does the same as [`settled`], and also waits until the placement is as `is_wanted` says.
pub(crate) async fn settled_so(
    cluster: &Cluster,
    is_wanted: impl Fn(&GetPlacementResponse) -> bool,
) -> GetPlacementResponse {
    let done = async || at_rest(cluster).await.filter(&is_wanted);
    match cluster
        .wait_within(SETTLES_WITHIN, "the end of all moves", done)
        .await
    {
        Ok(placement) => placement,
        Err(error) => panic!(
            "{error}\n{:#?}",
            long_timeout_client(cluster).placement().await
        ),
    }
}

/// Returns the placement if all running nodes show it as done, and each serves exactly its own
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
        // Releases before 0.11.0 report no state.
        let done = [PlacementState::Done, PlacementState::Unspecified];
        if !done.contains(&placement.state())
            || !placement.partitions.iter().all(is_placed)
            || !ready.eq(own.map(|it| Some(it.partition)))
            || seen
                .as_ref()
                .is_some_and(|it| voters(it) != voters(&placement))
        {
            return None;
        }
        seen = Some(placement);
    }
    seen
}

/// Returns the lines about placement decisions in the audit logs of all nodes, dead ones included.
pub(super) fn decisions(cluster: &Cluster) -> Vec<Value> {
    let mut all = Vec::new();
    for node in cluster.nodes() {
        let log = fs::read_to_string(node.spec().data_dir().join("audit.log")).expect("readable");
        // The last line may be incomplete.
        let lines = log
            .lines()
            .filter_map(|it| serde_json::from_str::<Value>(it).ok());
        all.extend(lines.filter(|line| line["event"] == "placement"));
    }
    all
}

/// Returns the texts of the decisions that are not among `earlier`. They form a set, because the
/// planner repeats a line when its proposal fails.
pub(super) fn decided_since(cluster: &Cluster, earlier: &[Value]) -> BTreeSet<String> {
    let mut lines = decisions(cluster);
    lines.retain(|line| !earlier.contains(line));
    let texts = lines
        .iter()
        .map(|line| line["arguments"].as_str().expect("text"));
    texts.map(str::to_owned).collect()
}

/// Returns the texts of the decisions that lead from `before` to `after` with one move for each
/// partition that differs.
pub(super) fn direct_moves(
    before: &GetPlacementResponse,
    after: &GetPlacementResponse,
) -> BTreeSet<String> {
    let pairs = voters(before).into_iter().zip(voters(after));
    let moves = pairs.enumerate().filter_map(|(partition, (old, new))| {
        let from = old.iter().find(|id| !new.contains(id))?;
        let to = new.iter().find(|id| !old.contains(id))?;
        Some(format!(
            "partition {partition}: move a replica from node {from} to node {to}"
        ))
    });
    moves.collect()
}

/// Waits until a running node lists `under_replicated` among its warnings.
pub(super) async fn reports_under_replication(cluster: &Cluster) {
    let warned = async || {
        for node in cluster.nodes().iter().filter(|node| node.runs()) {
            let probe = get(&node.spec().admin_address(), "/readyz").await;
            if probe.contains("under_replicated") {
                return Some(());
            }
        }
        None
    };
    until(cluster, "under_replicated", warned).await;
}
