//! The moves of replicas, as the memberships in the nodes' logs show them. A step of a move can take
//! a few milliseconds, so polling the nodes would miss it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_ids::LogId;
use huntlog_proto::peer::Membership;

use super::World;
use crate::sim::disk::Logged;
use crate::sim::invariants::replicated;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum StepKind {
    Added,
    /// The target becomes a voter. This and the next are seen twice: as a joint membership, and as
    /// the one that ends it.
    Promoted,
    Demoted,
    Dropped,
}

/// A step of a move, which a leader has just appended.
#[derive(Debug, Clone, Copy)]
pub(in crate::sim) struct Step {
    pub(in crate::sim) kind: StepKind,
    pub(in crate::sim) leader: u64,
    /// The member that the table does not list.
    pub(in crate::sim) source: Option<u64>,
    /// The member that was last added or promoted.
    pub(in crate::sim) target: Option<u64>,
}

/// The last membership of a partition.
#[derive(Default)]
struct Latest {
    membership: Membership,
    target: Option<u64>,
    /// All nodes that have been members.
    ever: BTreeSet<u64>,
}

#[derive(Default)]
pub(in crate::sim) struct Moves {
    /// The newest membership entry of each partition.
    pub(in crate::sim) entries: BTreeMap<u32, LogId>,
    /// The time of the last of those entries.
    pub(in crate::sim) changed_at: Duration,
    /// The steps of the last tick.
    pub(in crate::sim) steps: Vec<Step>,
    latest: BTreeMap<u32, Latest>,
}

fn members(membership: &Membership) -> BTreeSet<u64> {
    membership.nodes.iter().map(|node| node.node_id).collect()
}

/// Returns the voters that a membership has, or leads to if it is joint.
pub(super) fn voters(membership: &Membership) -> BTreeSet<u64> {
    let last = membership.configs.last().into_iter();
    last.flat_map(|set| set.node_ids.clone()).collect()
}

/// Returns the step between two memberships, with the node that it concerns.
fn step_between(old: &Membership, new: &Membership) -> Option<(StepKind, u64)> {
    let first = old.configs.first().into_iter();
    let from = BTreeSet::from_iter(first.flat_map(|set| set.node_ids.clone()));
    let to = voters(new);
    let changes = [
        (StepKind::Added, &members(new) - &members(old)),
        (StepKind::Promoted, &to - &from),
        (StepKind::Demoted, &from - &to),
        (StepKind::Dropped, &members(old) - &members(new)),
    ];
    changes
        .into_iter()
        .find_map(|(kind, nodes)| Some((kind, *nodes.first()?)))
}

impl Moves {
    /// Returns a partition in whose newest membership the node `id` votes.
    pub(in crate::sim) fn partition_of(&self, id: u64) -> Option<u32> {
        let mut all = self.latest.iter();
        let found = all.find(|(_, latest)| voters(&latest.membership).contains(&id));
        found.map(|(partition, _)| *partition)
    }

    /// Returns whether the newest table has `partition` on the node `id`; `None` without a table.
    fn is_assigned(&self, id: u64, partition: u32) -> Option<bool> {
        let mut rows = self.latest.get(&0)?.membership.nodes.iter();
        let row = rows.find(|row| row.node_id == id)?.assignment.as_ref()?;
        Some(row.partitions.contains(&partition))
    }
}

impl World {
    /// Judges the memberships that were appended in the last tick (I27, I34, I35), and notes their
    /// steps.
    pub(super) fn follow_moves(&mut self) {
        self.moves.steps.clear();
        self.note_acknowledged();
        let disks = self.nodes.values().map(|node| &node.disk);
        let mut logged = Vec::from_iter(disks.flat_map(|disk| disk.take_memberships()));
        logged.sort_by_key(|entry| entry.id);
        for entry in logged {
            if self.moves.entries.get(&entry.partition) < Some(&entry.id) {
                self.judge_move(&entry);
                self.follow(entry);
            }
        }
    }

    /// Judges the step that `entry` takes, if it is the first entry of that step.
    fn judge_move(&mut self, entry: &Logged) {
        if entry.partition == 0 {
            self.note_table(&entry.membership);
        }
        let Some(latest) = self.moves.latest.get(&entry.partition) else {
            return;
        };
        let (old, new) = (&latest.membership, &entry.membership);
        let (before, is_first) = (voters(old), latest.target.is_none());
        match step_between(old, new).filter(|_| old.configs.len() == 1) {
            Some((StepKind::Added, node)) => self.judge_added(entry, node),
            Some((StepKind::Promoted, node)) => self.judge_promoted(entry, node, &before),
            Some((StepKind::Demoted, node)) if is_first => self.judge_shrunk(entry, node),
            _ => {}
        }
    }

    fn follow(
        &mut self,
        Logged {
            partition,
            id,
            membership,
        }: Logged,
    ) {
        let (moves, shared) = (&mut self.moves, &self.groups[partition as usize].shared);
        let sets = Vec::from_iter(membership.configs.iter().map(|set| &set.node_ids));
        let nodes = members(&membership);
        self.trace.line(&format!(
            "world: partition {partition} has the voters {sets:?} among {nodes:?} at {id}"
        ));
        shared.judged(replicated(id.index, &membership));
        let sets = sets.into_iter().map(|set| set.iter().copied().collect());
        shared.seen.lock().voters.extend(sets);
        shared.seen.lock().replicas.note_membership(id, &nodes);
        let mut coverage = shared.coverage.lock();
        coverage.memberships_judged += 1;
        moves.entries.insert(partition, id);
        moves.changed_at = self.now;

        let mut latest = moves.latest.remove(&partition).unwrap_or_default();
        let step =
            step_between(&latest.membership, &membership).filter(|_| !latest.ever.is_empty());
        if let Some((StepKind::Added | StepKind::Promoted, node)) = step {
            latest.target = Some(node);
        }
        if let Some((StepKind::Added, node)) = step.filter(|_| partition > 0) {
            coverage.moves_begun += 1;
            coverage.moves_back += u64::from(latest.ever.contains(&node));
        }
        let target = latest.target;
        latest.ever.extend(&nodes);
        latest.membership = membership;
        moves.latest.insert(partition, latest);
        // Every new member of the cluster is added to partition 0, which is no move.
        match step {
            None => {}
            Some((StepKind::Added | StepKind::Dropped, _)) if partition == 0 => {}
            Some((kind, node)) => {
                let is_unlisted = |id: &u64| moves.is_assigned(*id, partition) == Some(false);
                let source = match kind {
                    StepKind::Added | StepKind::Promoted => nodes.into_iter().find(is_unlisted),
                    StepKind::Demoted | StepKind::Dropped => Some(node),
                };
                let leader = id.node_id.0;
                moves.steps.push(Step {
                    kind,
                    leader,
                    source,
                    target,
                });
            }
        }
    }
}
