//! The running cluster's confirmation that a stopped node may drop a dormant replica (I26).

use std::collections::BTreeMap;
use std::time::Instant;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use huntlog_machine::RecordHeader;
use huntlog_proto::{peer, resolver};
use huntlog_raft::{MemberNode, NodeId, PartitionId, Peers, Purpose, describe_failure};
use huntlog_storage::{PartitionLog, Vote};
use tonic::Status;

use crate::cluster::ClusterState;
use crate::limits;

/// The cluster's decision on one replica.
#[derive(Debug)]
pub enum Verdict {
    /// The replica is this node's.
    Hosted,
    /// It may be dropped, by the leader with this vote.
    Drop(Vote),
    /// It has left this node, but has to stay for this reason.
    Keep(String),
}

/// Asks the other `members` whether the node of `peers` may drop `log`.
///
/// # Errors
/// The members' responses, in words, if none of them can tell.
pub async fn ask_to_drop(
    peers: &Peers,
    members: &BTreeMap<NodeId, MemberNode>,
    log: &PartitionLog,
) -> Result<Verdict, String> {
    let record = log.record(log.history_start()).ok().flatten();
    let first_offset = match record.and_then(|it| RecordHeader::decode(&it).ok()) {
        Some(header) => header.first_offset,
        None if log
            .committed()
            .is_some_and(|it| it.index >= log.history_start()) =>
        {
            0
        }
        None => u64::MAX,
    };
    let ask = async |(id, node): (&NodeId, &MemberNode)| {
        let request = peer::ConfirmDropRequest {
            header: Some(peers.header(*id, node)),
            partition: log.id().0,
            first_offset,
            committed_log_index: log.committed().map_or(0, |it| it.index),
        };
        let failed = |cause: &dyn std::fmt::Display| format!("node {id}: {cause}");
        resolver::refresh(&node.peer_address, resolver::LOOKUP_TIMEOUT).await;
        let client = peers.client(*id, &node.peer_address, Purpose::Control);
        let mut client = client.map_err(|error| failed(&error))?;
        let response =
            tokio::time::timeout(4 * limits::HELLO_TIMEOUT, client.confirm_drop(request));
        let response = response.await.map_err(|_| failed(&"no response"))?;
        let response = response
            .map_err(|status| failed(&describe_failure(&node.peer_address, &status)))?
            .into_inner();
        Ok::<_, String>(match response.term {
            _ if !response.obstacle.is_empty() => Verdict::Keep(response.obstacle),
            0 => Verdict::Hosted,
            term => Verdict::Drop(Vote {
                term,
                node_id: *id,
                committed: true,
            }),
        })
    };
    let own = peers.identity().node_id;
    let others = members.iter().filter(|(id, _)| **id != own);
    let mut faults = Vec::new();
    let mut responses = FuturesUnordered::from_iter(others.map(ask));
    while let Some(response) = responses.next().await {
        match response {
            Ok(verdict) => return Ok(verdict),
            Err(fault) => faults.push(fault),
        }
    }
    Err(faults.join("; "))
}

/// Responds to the question of `asker`. Only the partition's leader can allow the drop.
pub(crate) async fn respond_to_drop(
    cluster: &ClusterState,
    asker: NodeId,
    request: &peer::ConfirmDropRequest,
) -> Result<peer::ConfirmDropResponse, Status> {
    let (id, mut response) = (
        PartitionId(request.partition),
        peer::ConfirmDropResponse::default(),
    );
    let table = cluster.confirmed_members().await;
    let table = table.ok_or_else(|| Status::unavailable("partition 0 has no leader"))?;
    if table.keeps(asker, id) {
        return Ok(response);
    }
    let partition = cluster.partition(id)?;
    let vote = partition.raft().state().vote;
    let read = partition
        .linearizable(Instant::now() + limits::HELLO_TIMEOUT)
        .await;
    let state = partition.raft().state();
    if read.is_err() || !state.leads() || state.vote != vote {
        return Err(Status::unavailable("does not lead the partition"));
    }
    let members = state.members();
    let is_member = |it: &huntlog_raft::Members| it.nodes.contains_key(&asker);
    if (is_member(&members) || is_member(&state.committed_members()))
        && !planted!(MemberDropsReplica)
    {
        response.obstacle =
            "this node is still a member of it; wait for the move to finish".to_owned();
        return Ok(response);
    }

    let mut reports = cluster.greet_all(&members).await;
    reports.push((vote.node_id, Ok(cluster.report().await)));
    let holds_history = |report: &peer::HelloResponse| {
        let history = report.histories.iter().find(|it| it.partition == id.0);
        let replica = report.replicas.iter().find(|it| it.partition == id.0);
        history.is_some_and(|it| it.earliest_offset <= request.first_offset)
            && replica.is_some_and(|it| it.applied_log_index >= request.committed_log_index)
    };
    reports.retain(|(voter, _)| members.voters.contains(voter));
    match reports
        .iter()
        .find(|(_, it)| !it.as_ref().is_ok_and(holds_history))
    {
        Some((voter, Ok(_))) => {
            response.obstacle = format!("its voter {voter} lacks events that this replica has")
        }
        Some((voter, Err(_))) => response.obstacle = format!("its voter {voter} does not respond"),
        None => response.term = vote.term,
    }
    Ok(response)
}
