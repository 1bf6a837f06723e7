//! The placement table: which nodes should vote in which partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_raft::{Assignment, Members, MembersChange, NodeId, PartitionId};

/// The table, with a row for every member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cluster) struct Table {
    pub replicas: u32,
    /// Zero turns healing off.
    pub heal_after: Duration,
    pub rows: BTreeMap<NodeId, Assignment>,
}

impl Table {
    /// Reads the table from the members of partition 0; `None` without placement.
    pub(in crate::cluster) fn of(members: &Members) -> Option<Self> {
        let settings = members
            .nodes
            .values()
            .find_map(|it| it.assignment.as_ref())?;
        let rows = members.nodes.iter();
        Some(Self {
            replicas: settings.replicas,
            heal_after: settings.heal_after,
            rows: rows
                .map(|(id, node)| (*id, *node.assignment.clone().unwrap_or_default()))
                .collect(),
        })
    }

    /// Returns the table of a cluster without placement, whose voters have all `total` partitions.
    pub(in crate::cluster) fn of_unplaced(members: &Members, total: u32) -> Self {
        let row = |id| Assignment {
            partitions: (0..total)
                .filter(|_| members.voters.contains(id))
                .map(PartitionId)
                .collect(),
            ..Assignment::default()
        };
        Self {
            replicas: 0,
            heal_after: Duration::ZERO,
            rows: members.nodes.keys().map(|id| (*id, row(id))).collect(),
        }
    }

    /// Returns the nodes that should vote in `partition`.
    pub(in crate::cluster) fn hosts(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let rows = self.rows.iter();
        rows.filter(|(_, row)| row.partitions.contains(&partition))
            .map(|(id, _)| *id)
            .collect()
    }

    pub(in crate::cluster) fn row_mut(&mut self, node: NodeId) -> &mut Assignment {
        self.rows.get_mut(&node).expect("every member has a row")
    }

    /// Writes the table into `members`.
    pub(in crate::cluster) fn store(&self, members: &mut Members) {
        for (id, node) in &mut members.nodes {
            let row = &self.rows[id];
            node.assignment = Some(Box::new(Assignment {
                replicas: self.replicas,
                heal_after: self.heal_after,
                ..row.clone()
            }));
        }
    }
}

/// Returns the change that turns the entries of `before` into those of `after`, if they differ.
pub(in crate::cluster) fn update(before: &Members, after: Members) -> Option<MembersChange> {
    (before.nodes != after.nodes).then_some(MembersChange::Update(after.nodes))
}
