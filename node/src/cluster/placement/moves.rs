//! The steps by which a group's leader brings its members in line with the placement table.
//!
//! A move adds a learner, promotes it once it has caught up, demotes the old voter, and drops it.
//! So the number of voters never falls below the table's (I27). The steps keep no state, and the
//! next leader continues from the members that it finds.

use std::collections::BTreeSet;
use std::time::Instant;

use huntlog_raft::{Members, MembersChange, NodeId, PartitionId, ProposeError};

use super::table::Table;
use crate::cluster::membership::committed::CommittedMembership;
use crate::cluster::membership::quorum::keeps_quorum;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

/// The members of a group, as its leader sees them.
struct Peers {
    own: NodeId,
    /// Those that respond and have the log up to the newest membership.
    present: BTreeSet<NodeId>,
    /// Those of them that lack few entries.
    caught_up: BTreeSet<NodeId>,
}

impl Peers {
    fn of(partition: &Partition, members: &Members) -> Self {
        let own = partition.raft().node_id();
        let progress = partition.raft().progress().members.unwrap_or_default();
        let present = progress.into_iter().filter(|(id, it)| {
            let responds = it
                .since_contact
                .is_some_and(|ago| ago < limits::LEADER_SILENCE_MAX);
            *id == own || responds && it.matched >= members.log_id
        });
        let present = BTreeSet::from_iter(present.map(|(id, _)| id));
        let caught_up = present.iter().filter(|id| partition.lead().keeps_up(**id));
        Self {
            own,
            caught_up: caught_up.copied().collect(),
            present,
        }
    }
}

/// Returns whether the group has the members that the table wants.
pub(in crate::cluster) fn is_in_place(id: PartitionId, group: &Members, table: &Table) -> bool {
    let hosts = table.hosts(id);
    group.voters == hosts && (id == PartitionId(0) || group.nodes.len() == hosts.len())
}

/// Returns the next change of `group` that is safe now. `cluster` are the members of partition 0,
/// which keeps all of them.
fn next_change(
    id: PartitionId,
    group: &Members,
    cluster: &Members,
    peers: &Peers,
) -> Option<MembersChange> {
    let hosts = Table::of(cluster)?.hosts(id);
    let can_toggle = |id| {
        keeps_quorum(
            &group.voters,
            &(&group.voters ^ &[id].into()),
            &peers.present,
        )
        .is_ok()
    };
    let is_surplus = |id: &&NodeId| !hosts.contains(id) && !group.voters.contains(id);
    if let Some(id) = group
        .nodes
        .keys()
        .find(is_surplus)
        .filter(|_| id != PartitionId(0))
    {
        return Some(MembersChange::Remove {
            id: *id,
            keeper: None,
        });
    }
    if let Some(id) = hosts.iter().find(|id| !group.nodes.contains_key(id)) {
        return Some(MembersChange::Add(*id, cluster.nodes[id].bare()));
    }
    if group.voters.len() + usize::from(planted!(RemovedBeforePromoted)) > hosts.len() {
        // A voter that responds stays while one that is to stay does not.
        let all_stay = (&group.voters & &hosts).is_subset(&peers.present);
        let leaving = group.voters.difference(&hosts).copied();
        let leaving =
            leaving.filter(|id| (all_stay || !peers.present.contains(id)) && can_toggle(*id));
        let first = leaving.min_by_key(|id| (peers.present.contains(id), *id == peers.own));
        if first.is_some() || !planted!(RemovedBeforePromoted) {
            return first.map(MembersChange::Demote);
        }
    }
    let mut learners = hosts.difference(&group.voters).copied();
    learners
        .find(|id| peers.caught_up.contains(id) && can_toggle(*id))
        .map(MembersChange::Promote)
}

/// Takes the next step in a group that this node leads, if one is possible. Returns whether it did.
pub(in crate::cluster) async fn take_move_step(
    partition: &Partition,
    group: &Members,
    cluster: &Members,
) -> Result<bool, ProposeError> {
    let peers = Peers::of(partition, group);
    match next_change(partition.id(), group, cluster, &peers) {
        None => return Ok(false),
        // The next leader demotes this node.
        Some(MembersChange::Demote(id)) if id == peers.own => {
            let hosts = Table::of(cluster).map(|table| table.hosts(partition.id()));
            let successors = &hosts.unwrap_or_default() & &peers.present;
            let handed = partition.lead().transfer(&successors).await;
            handed.map_err(|error| ProposeError::Unfinished(error.to_string()))?;
        }
        Some(change) => {
            let (step, node) = match &change {
                MembersChange::Add(id, _) => ("add a learner", id.0),
                MembersChange::Promote(id) => ("promote", id.0),
                MembersChange::Demote(id) => ("demote", id.0),
                MembersChange::Remove { id, .. } => ("drop", id.0),
                MembersChange::Update(_) => unreachable!("no step updates entries"),
            };
            partition
                .raft()
                .change_members(change, group.log_id)
                .await?;
            tracing::info!(
                partition = partition.id().0,
                step,
                node,
                "a step of a move is done"
            );
        }
    }
    Ok(true)
}

impl ClusterState {
    /// Takes the next step in a partition other than 0, by the table as it is now. Nodes can return
    /// to a partition, so an outdated table could undo a later move.
    pub(in crate::cluster) async fn follow_table(
        &self,
        partition: &Partition,
        group: &Members,
        known: &Members,
    ) -> Result<(), ProposeError> {
        let is_due =
            next_change(partition.id(), group, known, &Peers::of(partition, group)).is_some();
        if is_due && let Some(cluster) = self.confirmed_members().await {
            take_move_step(partition, group, &cluster).await?;
        }
        Ok(())
    }

    /// Returns members of partition 0 that are at least as new as any committed before the call;
    /// `None` if that cannot be confirmed now.
    pub async fn confirmed_members(&self) -> Option<Members> {
        let first = self.partitions().get(PartitionId(0)).ok()?;
        let mark = first
            .linearizable(Instant::now() + limits::HELLO_TIMEOUT)
            .await
            .ok()?;
        // Raft publishes its progress after its members, and both can lag behind apply.
        let published = first.raft().progress().committed?;
        let members = first.raft().state().committed_members();
        self.liveness()
            .note_membership(CommittedMembership::of(members.clone()));
        (published.index + 1 >= mark.next_index).then_some(members)
    }
}

#[cfg(test)]
mod tests {
    use huntlog_raft::{Assignment, MemberNode};

    use super::*;

    const ID: PartitionId = PartitionId(1);

    fn set(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn members(nodes: &[u64], voters: &[u64]) -> Members {
        Members {
            log_id: None,
            nodes: set(nodes)
                .into_iter()
                .map(|id| (id, MemberNode::default()))
                .collect(),
            voters: set(voters),
            voters_to_be: set(voters),
            retired: BTreeSet::new(),
            joint: false,
        }
    }

    /// Returns the step of node 1 in a move of node 3's replica to node 4.
    fn step(nodes: &[u64], voters: &[u64], present: &[u64]) -> Option<MembersChange> {
        let mut cluster = members(&[1, 2, 3, 4], &[1, 2, 3]);
        for id in set(&[1, 2, 4]) {
            let row = Assignment {
                partitions: [ID].into(),
                ..Assignment::default()
            };
            cluster.nodes.get_mut(&id).expect("a member").assignment = Some(Box::new(row));
        }
        let peers = Peers {
            own: NodeId(1),
            present: set(present),
            caught_up: set(present),
        };
        next_change(ID, &members(nodes, voters), &cluster, &peers)
    }

    #[test]
    fn the_new_voter_comes_before_the_old_one_goes() {
        let (all, new, old) = (&[1, 2, 3, 4], NodeId(4), NodeId(3));
        let add = MembersChange::Add(new, MemberNode::default());
        assert_eq!(step(&[1, 2, 3], &[1, 2, 3], all), Some(add));
        assert_eq!(step(all, &[1, 2, 3], &[1, 2, 3]), None);
        assert_eq!(
            step(all, &[1, 2, 3], &[1, 2, 4]),
            Some(MembersChange::Promote(new))
        );
        assert_eq!(step(all, all, &[1, 2, 4]), Some(MembersChange::Demote(old)));
        assert_eq!(step(all, all, &[1, 3, 4]), None, "node 2 is away");
        let dropped = MembersChange::Remove {
            id: old,
            keeper: None,
        };
        assert_eq!(step(all, &[1, 2, 4], all), Some(dropped));
        assert_eq!(step(&[1, 2, 4], &[1, 2, 4], all), None);
    }
}
