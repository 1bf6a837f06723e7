//! The checks that a change of members has to pass.

use std::collections::BTreeSet;
use std::time::Instant;

use huntlog_proto::peer;
use huntlog_raft::{LocalIdentity, MemberNode, Members, NodeId, PROTOCOL_VERSION};

use super::error::MemberError;
use crate::cluster::placement::survey::Survey;
use crate::cluster::roster::committed::is_retired;
use crate::cluster::roster::quorum::keeps_quorum;
use crate::cluster::roster::table::Table;
use crate::limits;
use crate::partition::Partition;

/// Counts the `responding` nodes that are not leaving.
pub(super) fn count_staying(table: &Table, responding: &BTreeSet<NodeId>) -> usize {
    let stays = |id: &&NodeId| !table.rows[id].leaving;
    responding.iter().filter(stays).count()
}

/// Marks `id` as leaving, if enough of the `responding` nodes remain. They do if it has no replicas
/// and is down, or if a `successor` without replicas takes its place.
pub(super) fn mark_leaving(
    survey: &mut Survey,
    id: NodeId,
    successor: Option<NodeId>,
    responding: &BTreeSet<NodeId>,
) -> Result<(), MemberError> {
    let is_empty = |id| survey.replicas_of(id) == 0;
    // A member that has replicas of its own must not be preferred to the zones and the balance.
    let successor = successor.filter(|it| is_empty(*it));
    let is_spare = is_empty(id) && !responding.contains(&id)
        || successor.is_some_and(|it| responding.contains(&it));
    let row = survey.table.row_mut(id);
    let was_leaving = std::mem::replace(&mut row.leaving, true);
    row.successor = successor.or(row.successor);
    let (nodes, replicas) = (
        count_staying(&survey.table, responding),
        survey.table.replicas,
    );
    match was_leaving || is_spare || nodes >= replicas as usize {
        true => Ok(()),
        false => Err(MemberError::TooFewNodes { nodes, replicas }),
    }
}

pub(super) fn check_member(members: &Members, id: NodeId) -> Result<(), MemberError> {
    match members.nodes.contains_key(&id) {
        true => Ok(()),
        false if members.has_removed(id) => Err(MemberError::IdRetired(id)),
        false => Err(MemberError::NotAMember(id)),
    }
}

/// Checks the id and the addresses of a new node. It may have those of the member that it `replaces`.
pub(in crate::cluster) fn check_new(
    members: &Members,
    id: NodeId,
    node: &MemberNode,
    replaces: Option<NodeId>,
) -> Result<(), MemberError> {
    if is_retired(members, id) {
        return Err(MemberError::IdRetired(id));
    }
    let wanted = [&node.peer_address, &node.client_address];
    // The replaced member may have replaced one at the same address, which is still leaving.
    let is_replaced = |id: NodeId, member: &MemberNode| {
        let is_leaving = member.assignment.as_ref().is_some_and(|row| row.leaving);
        replaces.is_some_and(|old| old == id || is_leaving)
    };
    for (by, member) in members
        .nodes
        .iter()
        .filter(|(id, it)| !is_replaced(**id, it))
    {
        for address in wanted {
            if [&member.peer_address, &member.client_address].contains(&address) {
                return Err(MemberError::AddressTaken {
                    address: address.clone(),
                    by: *by,
                });
            }
        }
    }
    if members.nodes.len() >= limits::MEMBERS_MAX {
        return Err(MemberError::TooMany {
            what: "members",
            limit: limits::MEMBERS_MAX,
        });
    }
    Ok(())
}

/// Checks that the responding node can be added as `id`.
pub(in crate::cluster) fn check_newcomer(
    own: &LocalIdentity,
    members: &Members,
    id: NodeId,
    address: &str,
    response: &peer::HelloResponse,
) -> Result<(), MemberError> {
    let wrong = |what: String| {
        Err(MemberError::WrongNode {
            address: address.to_owned(),
            what,
        })
    };
    if response.protocol_version != PROTOCOL_VERSION {
        return wrong(format!(
            "speaks peer protocol {}, this cluster speaks {PROTOCOL_VERSION}",
            response.protocol_version
        ));
    }
    if response.cluster_name != own.cluster_name {
        return wrong(format!(
            "is configured for cluster `{}`, this one is `{}`",
            response.cluster_name, own.cluster_name
        ));
    }
    if response.partition_count != own.partitions {
        return wrong(format!(
            "has cluster.partitions = {}, this cluster has {}",
            response.partition_count, own.partitions
        ));
    }
    if response.node_id != id.0 {
        return wrong(format!("is node {}, not node {id}", response.node_id));
    }
    if !response.cluster_id.is_empty() && response.cluster_id != own.cluster_id {
        return wrong(format!(
            "belongs to cluster {} already, this one is {}",
            response.cluster_id, own.cluster_id
        ));
    }
    let same = |(_, node): &(&NodeId, &MemberNode)| node.uuid == response.node_uuid;
    if let Some((by, _)) = members.nodes.iter().find(same) {
        return Err(MemberError::DirectoryTaken {
            address: address.to_owned(),
            by: *by,
        });
    }
    Ok(())
}

/// Checks that the learner has nearly caught up, so that it will not delay commits once it is a
/// voter.
pub(in crate::cluster) fn check_caught_up(
    partition: &Partition,
    id: NodeId,
) -> Result<(), MemberError> {
    let progress = partition.raft().progress();
    let members = progress.members;
    let members = members.ok_or(MemberError::NotLeader(partition.id()))?;
    let matched = members.get(&id).and_then(|member| member.matched);
    let matched = matched.map(|id| id.index);
    let last = progress.last_log_index.unwrap_or(0);
    // A learner with no entries never counts as caught up, however short the log: replication
    // to it may not work at all.
    if matched.is_some_and(|matched| lags_little(matched, last)) {
        return Ok(());
    }
    let matched = matched.unwrap_or(0);
    Err(MemberError::CatchingUp { id, matched, last })
}

pub(in crate::cluster) fn lags_little(matched: u64, last: u64) -> bool {
    last.saturating_sub(matched) <= limits::PROMOTE_LAG_ENTRIES_MAX
}

pub(in crate::cluster) fn check_quorum(
    members: &Members,
    after: &BTreeSet<NodeId>,
    responding: &BTreeSet<NodeId>,
    change: impl FnOnce() -> String,
) -> Result<(), MemberError> {
    keeps_quorum(&members.voters, after, responding).map_err(|loss| MemberError::QuorumLoss {
        change: change(),
        loss,
    })
}

/// Returns the feature level in force. First waits until this node has applied everything
/// that earlier leaders committed, which can include a higher level. `need` is only
/// reported in the error.
///
/// # Errors
/// [`MemberError::LevelUnconfirmed`], when no quorum confirms that this node leads.
/// [`MemberError::NotLeader`], when another node leads by now.
pub(in crate::cluster) async fn active_level(
    partition: &Partition,
    need: u32,
) -> Result<u32, MemberError> {
    let deadline = Instant::now() + limits::HELLO_TIMEOUT;
    let confirmed = partition.linearizable(deadline).await;
    let have = partition.level();
    match confirmed {
        Ok(_) => Ok(have),
        Err(_) if !partition.raft().state().leads() => Err(MemberError::NotLeader(partition.id())),
        Err(cause) => Err(MemberError::LevelUnconfirmed { have, need, cause }),
    }
}

#[cfg(test)]
#[path = "checks_tests.rs"]
mod tests;
