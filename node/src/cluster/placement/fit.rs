//! Whether a node can have a replica: it keeps the history (I34), and has room for the copy (I35).
//! This module is pure.

use std::collections::BTreeSet;

use huntlog_proto::peer::{self, Retention};
use huntlog_raft::{NodeId, PartitionId};

use super::survey::{Rank, Standing, Survey};
use crate::limits;

/// Whether a node can take a replica, from best to worst.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Now,
    /// Once it has started, is measured, or has finished another copy.
    Later,
    /// With the cause.
    Unable(String),
}

/// Returns whether `one` keeps at least as much as `other`, by age and by bytes.
fn keeps_as_much(one: Retention, other: Retention) -> bool {
    let covers = |one: u64, other: u64| one == 0 || other != 0 && one >= other;
    covers(one.max_age_seconds, other.max_age_seconds) && covers(one.max_bytes, other.max_bytes)
}

impl Survey {
    pub(super) fn history(&self, partition: PartitionId, node: NodeId) -> Option<&peer::History> {
        let all = self.nodes.get(&node)?.histories.as_ref()?;
        all.iter().find(|it| it.partition == partition.0)
    }

    /// Returns the offset at which the history of `node` begins, if it has reported one.
    pub(super) fn first_offset(&self, partition: PartitionId, node: NodeId) -> Option<u64> {
        self.history(partition, node)?.stored_offset
    }

    /// Returns whether the retention of `node` is known to keep as much as that of `other`.
    pub(super) fn retains(&self, partition: PartitionId, node: NodeId, other: NodeId) -> bool {
        let retention = |id: &NodeId| self.table.rows[id].retention;
        let Some(own) = retention(&node) else {
            return false;
        };
        match retention(&other) {
            // After an outage, a replica returns to its pool's own nodes, and to their retention.
            Some(_) if self.rejoins_pool(partition, node, other) => true,
            Some(other) => keeps_as_much(own, other),
            // A lost node's row may have been stored without a retention, and it must be replaceable.
            None => (self.voters_of(partition).iter())
                .filter_map(retention)
                .all(|other| keeps_as_much(own, other)),
        }
    }

    /// Whether `to` has had the replica before, is dedicated to the partition's pool while `from` is
    /// not, and keeps as much as another dedicated voter.
    fn rejoins_pool(&self, partition: PartitionId, to: NodeId, from: NodeId) -> bool {
        let is_dedicated = |id| self.rank(partition, id) == Rank::Dedicated;
        let is_matched = |id| id != to && is_dedicated(id) && self.retains(partition, to, id);
        let is_outside = matches!(self.rank(partition, from), Rank::General | Rank::Foreign);
        let (voters, stored) = (self.voters_of(partition), self.stored(partition, to));
        let has_copy = voters.contains(&to)
            || stored.is_some_and(|copy| copy.log_bytes + copy.snapshot_bytes > 0);
        has_copy && is_dedicated(to) && is_outside && voters.into_iter().any(is_matched)
    }

    fn can_lead(&self, partition: PartitionId, node: NodeId) -> bool {
        let standing = self.standing(partition, node);
        standing < Standing::Stalled && standing != Standing::Drained
    }

    /// Returns the voter that should send a copy, which gets only its leader's history. Among equals,
    /// that is `leader`.
    pub(in crate::cluster) fn source(&self, partition: PartitionId, leader: NodeId) -> NodeId {
        let others = self.voters_of(partition).into_iter();
        let others = others.filter(|id| self.can_lead(partition, *id) && self.nodes[id].responds);
        let others = others.filter(|_| !planted!(MoveIgnoresHistory));
        let offset = |id: &NodeId| self.first_offset(partition, *id).unwrap_or(u64::MAX);
        let longest = [leader].into_iter().chain(others).min_by_key(offset);
        longest.unwrap_or(leader)
    }

    /// Returns the first offset that `to` must have to take the place of `from`; `None` if the
    /// history of `from` is lost anyway.
    fn offset_to_keep(&self, partition: PartitionId, to: NodeId, from: NodeId) -> Option<u64> {
        let (node, is_leaving) = (&self.nodes[&from], self.table.rows[&from].leaving);
        let standing = node.state.standing;
        let is_lost = standing == Standing::Dead || is_leaving && standing == Standing::Missing;
        let offset = match node.histories {
            _ if is_lost && !node.responds => return None,
            Some(_) => self.first_offset(partition, from)?,
            None => 0,
        };
        // Nodes apply their retention at different moments. What a retention at least as long has
        // deleted is not lost by the move: on the target, or on the sources if `from` can be none.
        let mut deleters = BTreeSet::from([to]);
        if !self.can_lead(partition, from) {
            deleters.extend(self.voters_of(partition));
        }
        let has_deleted = |id: &NodeId| {
            let is_trimmed = self.history(partition, *id).is_some_and(|it| it.is_trimmed);
            is_trimmed && self.retains(partition, *id, from)
        };
        let deleted = deleters.into_iter().filter(has_deleted);
        let deleted = deleted.filter_map(|id| self.first_offset(partition, id));
        deleted.chain([offset]).max()
    }

    /// Returns why history would be lost if `to` took the place of `from`, if it would.
    pub(super) fn history_obstacle(
        &self,
        partition: PartitionId,
        to: NodeId,
        from: NodeId,
    ) -> Option<String> {
        let voters = self.voters_of(partition);
        // A voter that stays is better than one that is missing, whatever it keeps.
        let old = &self.nodes[&from];
        let is_missing = !old.responds && old.state.standing >= Standing::Missing;
        let is_kept = voters.contains(&to) && is_missing;
        if is_kept || planted!(MoveIgnoresHistory) {
            return None;
        }
        if self.table.rows[&to].retention.is_none() {
            return Some(format!(
                "node {to} has not reported how much history it keeps"
            ));
        }
        if !self.retains(partition, to, from) {
            return Some(format!(
                "the retention of node {to} keeps less history than that of node {from}"
            ));
        }
        let first = self.offset_to_keep(partition, to, from)?;
        let has_all = |id| {
            self.first_offset(partition, id)
                .is_some_and(|it| it <= first)
        };
        if let Some(begins) = self.first_offset(partition, to).filter(|it| *it > first) {
            return Some(format!(
                "the history of node {to} begins at offset {begins}, and that of node {from} at {first}"
            ));
        }
        // Every member has partition 0 already.
        let has_copy = voters.contains(&to) || partition == PartitionId(0);
        let has_source = (voters.iter()).any(|id| self.can_lead(partition, *id) && has_all(*id));
        (!has_copy && !has_source).then(|| {
            let cause = &self.state(partition, from).cause;
            format!(
                "only node {from} has the history from offset {first}, and cannot send it: {cause}"
            )
        })
    }

    /// Returns why `to` can take the place of none of the voters that are to go, if it cannot.
    pub(in crate::cluster) fn promotion_obstacle(
        &self,
        partition: PartitionId,
        to: NodeId,
    ) -> Option<String> {
        let outgoing = &self.voters_of(partition) - &self.table.hosts(partition);
        let obstacles = outgoing.into_iter();
        let obstacles = obstacles.map(|from| self.history_obstacle(partition, to, from));
        obstacles.min().flatten()
    }

    /// Returns why none of the voters that are to stay has the history of `from`, if none has.
    pub(in crate::cluster) fn demotion_obstacle(
        &self,
        partition: PartitionId,
        from: NodeId,
    ) -> Option<String> {
        let staying = &self.voters_of(partition) & &self.table.hosts(partition);
        let staying = staying.into_iter();
        let staying = staying.filter(|id| *id != from && self.nodes[id].responds);
        let obstacles = staying.map(|to| self.history_obstacle(partition, to, from));
        obstacles.min().flatten()
    }

    fn stored(&self, partition: PartitionId, node: NodeId) -> Option<&peer::StoredReplica> {
        let all = &self.nodes.get(&node)?.disk.as_ref()?.replicas;
        all.iter().find(|it| it.partition == partition.0)
    }

    /// Estimates the disk space that the rest of a copy to `to` takes; `None` until it is measured.
    pub(in crate::cluster) fn copy_bytes(&self, partition: PartitionId, to: NodeId) -> Option<u64> {
        let voters = self.voters_of(partition);
        let sources = voters.iter().filter(|id| self.nodes[id].responds);
        let measured = sources.filter_map(|id| Some((*id, self.stored(partition, *id)?)));
        let (source, whole) = measured.max_by_key(|(_, it)| it.log_bytes)?;
        // An earlier copy that begins before the source's history may share nothing with it.
        let overlaps = self.first_offset(partition, to) >= self.first_offset(partition, source)
            || (self.table.rows.get(&to)).is_some_and(|it| it.partitions.contains(&partition));
        let has = self.stored(partition, to).filter(|_| overlaps);
        // The target's own snapshot may be larger than the source's, but makes no room for entries.
        let (has_log, has_snapshot) = has.map_or((0, 0), |has| (has.log_bytes, has.snapshot_bytes));
        let log_bytes = whole.log_bytes.saturating_sub(has_log);
        let snapshot_bytes = whole.snapshot_bytes.saturating_sub(has_snapshot);
        // The entries get records and an index. A node keeps two snapshots while it writes a third.
        Some(log_bytes + log_bytes / 4 + 3 * snapshot_bytes)
    }

    /// Judges whether `to` has room for `partition`, besides its other copies in progress.
    pub(super) fn room(&self, partition: PartitionId, to: NodeId) -> Verdict {
        if partition == PartitionId(0) || planted!(CopyIgnoresRoom) {
            return Verdict::Now;
        }
        let (Some(disk), Some(needed)) = (&self.nodes[&to].disk, self.copy_bytes(partition, to))
        else {
            return Verdict::Later;
        };
        // A copy counts as in progress until the measurement of the free space includes all of it.
        let copies = disk.replicas.iter().filter(|it| it.is_dormant);
        let copies = copies.map(|it| PartitionId(it.partition));
        let copies =
            copies.filter(|id| *id != partition && self.table.rows[&to].partitions.contains(id));
        let promised: u64 = copies.filter_map(|id| self.copy_bytes(id, to)).sum();
        let spare = (disk.free_bytes).checked_sub(limits::DISK_SPARE_BYTES_MIN + needed);
        match spare {
            Some(spare) if spare >= promised => Verdict::Now,
            Some(_) => Verdict::Later,
            None => Verdict::Unable(format!(
                "the disk of node {to} has {} MiB free, but the copy needs {} MiB, and {} MiB must remain",
                disk.free_bytes >> 20,
                needed.div_ceil(1 << 20),
                limits::DISK_SPARE_BYTES_MIN >> 20
            )),
        }
    }
}
