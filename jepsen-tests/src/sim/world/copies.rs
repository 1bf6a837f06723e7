//! The checks of a move's history (I34) and size (I35).
//!
//! The planner decides on reports that can be old, and a leader acts on a decision later. So only
//! those steps are judged whose cause is beyond doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_ids::LogId;
use huntlog_proto::peer::Membership;

use super::World;
use super::moves::voters;
use crate::sim::disk::{Logged, Remains};
use crate::sim::invariants::{fits, keeps_as_long, keeps_whole_log};

/// The age from which an acknowledged entry is part of the sizes that the planner knows.
const MEASURED_WITHIN: Duration = Duration::from_secs(5);
/// The time after its last response in which a leader takes a member for present.
const PRESENT_FOR: Duration = Duration::from_secs(1);
/// The time after the first table in which no node can have been silent for the healing delay.
const FIRST_SHRINK_WITHIN: Duration = Duration::from_secs(3);

/// A partition's nodes in the placement table.
struct Hosts {
    since: Duration,
    nodes: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct Copies {
    /// The hosts that each partition has had, oldest first.
    hosts: BTreeMap<u32, Vec<Hosts>>,
    /// The time at which each log index became the highest acknowledged one, by partition.
    acknowledged: BTreeMap<u32, BTreeMap<u64, Duration>>,
    /// The entry that last added a node to a partition, and its time.
    added: BTreeMap<(u32, u64), (LogId, Duration)>,
}

impl Copies {
    fn hosts_of(&self, partition: u32) -> &[Hosts] {
        self.hosts.get(&partition).map_or(&[], Vec::as_slice)
    }

    /// Returns the highest log index that the planner knew of when it chose `target`.
    fn known_index(&self, partition: u32, target: u64) -> Option<u64> {
        let tables = self.hosts_of(partition).iter().rev();
        let decided = tables.take_while(|it| it.nodes.contains(&target)).last()?;
        let mut indexes = self.acknowledged.get(&partition)?.iter();
        let known = indexes.rfind(|(_, at)| **at + MEASURED_WITHIN <= decided.since);
        known.map(|(index, _)| *index)
    }

    /// Returns the one of `voters` whose place `target` takes. Returns `None` for a move that was
    /// retargeted, or that may undo an earlier one.
    fn source(&self, partition: u32, target: u64, voters: &BTreeSet<u64>) -> Option<u64> {
        let [earlier @ .., old, new] = self.hosts_of(partition) else {
            return None;
        };
        let is_back = earlier.last().is_some_and(|it| it.nodes.contains(&target));
        let is_plain = old.nodes == *voters && &new.nodes - &old.nodes == BTreeSet::from([target]);
        match Vec::from_iter(old.nodes.difference(&new.nodes))[..] {
            [source] if is_plain && !is_back => Some(*source),
            _ => None,
        }
    }
}

impl World {
    pub(super) fn note_acknowledged(&mut self) {
        for group in &self.groups {
            let indexes = self.copies.acknowledged.entry(group.shared.partition);
            let index = indexes.or_default().entry(group.acknowledged());
            index.or_insert(self.now);
        }
    }

    /// Records the placement table in a membership of partition 0, if it has one.
    pub(super) fn note_table(&mut self, membership: &Membership) {
        let mut table = BTreeMap::<u32, BTreeSet<u64>>::new();
        for node in &membership.nodes {
            for partition in node.assignment.iter().flat_map(|row| &row.partitions) {
                table.entry(*partition).or_default().insert(node.node_id);
            }
        }
        for (partition, nodes) in table {
            let (since, hosts) = (self.now, self.copies.hosts.entry(partition).or_default());
            if hosts.last().is_none_or(|last| last.nodes != nodes) {
                hosts.push(Hosts { since, nodes });
            }
        }
    }

    /// Checks that the copy which `entry` starts fits on the disk of `target`.
    pub(super) fn judge_added(&mut self, entry: &Logged, target: u64) {
        let added = (entry.id, self.now);
        self.copies.added.insert((entry.partition, target), added);
        // Every new member of the cluster is added to partition 0, which is no move.
        if entry.partition > 0
            && let Some(free_bytes) = self.nodes.get(&target).and_then(|it| it.disk.free_bytes())
            && let Some(bytes) = self.lacking_bytes(entry, target)
        {
            let shared = &self.groups[entry.partition as usize].shared;
            shared.coverage.lock().copies_judged += 1;
            shared.judged(fits(target, bytes, free_bytes));
        }
    }

    /// Returns a lower bound of the size that the planner had to expect of the copy to `target`.
    fn lacking_bytes(&self, entry: &Logged, target: u64) -> Option<u64> {
        let known = self.copies.known_index(entry.partition, target)?;
        // The planner may not know yet that the target has dropped its replica.
        let last = self.remains_of(target)?.last_index(entry.partition);
        let first = last.map_or(1, |index| index + 1);
        let leader = self.remains_of(entry.id.node_id.0)?;
        Some(leader.payload_bytes(entry.partition, first..known + 1))
    }

    /// Checks that `target`, which `entry` adds to `voters`, keeps the history of its source.
    pub(super) fn judge_promoted(&self, entry: &Logged, target: u64, voters: &BTreeSet<u64>) {
        let source = self.copies.source(entry.partition, target, voters);
        let Some(source) = source.filter(|_| self.setup.retention_bytes.is_some()) else {
            return;
        };
        let shared = &self.groups[entry.partition as usize].shared;
        shared.coverage.lock().retentions_compared += 1;
        let (source, heirs) = (self.retention_of(source), [self.retention_of(target)]);
        shared.judged(keeps_as_long(source, &heirs));
        if let (source, None) = source
            && self.offers_whole_log(entry, source, target) == Some(true)
            && let Some(copy) = self.remains_of(target)
        {
            shared.coverage.lock().histories_compared += 1;
            let is_whole = copy.is_whole(entry.partition);
            shared.judged(keeps_whole_log(source, target, is_whole));
        }
    }

    /// Returns whether `source` has the whole log, and has just responded to the leader of `entry`.
    fn offers_whole_log(&self, entry: &Logged, source: u64, target: u64) -> Option<bool> {
        let (added, at) = self.copies.added.get(&(entry.partition, target))?;
        let disk = self.remains_of(source)?;
        let (term, _, index) = disk.last_entry(entry.partition)?;
        let has_added = term == added.term && index >= added.index;
        let is_recent = entry.id.term == added.term && self.now < *at + PRESENT_FOR;
        let runs = self.running().contains(&source);
        Some(has_added && is_recent && runs && disk.is_whole(entry.partition))
    }

    /// Checks that a voter with as long a retention stays when `entry` demotes `source` just after
    /// placement was turned on.
    pub(super) fn judge_shrunk(&self, entry: &Logged, source: u64) {
        let first = self.copies.hosts_of(entry.partition).first();
        if self.setup.retention_bytes.is_some()
            && first.is_some_and(|it| self.now < it.since + FIRST_SHRINK_WITHIN)
            && self.running().contains(&source)
            && !self.operator().state.lock().removals.contains(&source)
        {
            let heirs = voters(&entry.membership).into_iter();
            let heirs = Vec::from_iter(heirs.map(|id| self.retention_of(id)));
            let shared = &self.groups[entry.partition as usize].shared;
            shared.coverage.lock().retentions_compared += 1;
            shared.judged(keeps_as_long(self.retention_of(source), &heirs));
        }
    }

    fn retention_of(&self, id: u64) -> (u64, Option<u64>) {
        (id, self.setup.profile_of(id).retention_bytes)
    }

    /// Opens what is durable on a node's disk. The check of I12 reports a failure to do so.
    fn remains_of(&self, id: u64) -> Option<Remains> {
        self.nodes.get(&id)?.disk.remains().ok()
    }
}
