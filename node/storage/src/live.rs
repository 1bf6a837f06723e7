//! The in-memory state of each partition's log, including queued operations, and how much of
//! the log is durable.

use crate::entry::Vote;
use crate::index::keys::claims;
use crate::segment::FrameKind;
use crate::state::PartitionState;
use crate::tail::{TailBudget, TailEntry, bytes_of};
use huntlog_ids::{LogId, PartitionId};
use parking_lot::{Mutex, RwLock};
use rangemap::RangeSet;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The logs of all partitions, and the budget that their tails share.
pub(crate) struct Partitions {
    logs: RwLock<BTreeMap<PartitionId, Arc<Partition>>>,
    pub tail: Mutex<TailBudget>,
}

pub(crate) struct Partition {
    pub id: PartitionId,
    pub live: RwLock<Live>,
}

#[derive(Default)]
pub(crate) struct Live {
    /// The log's state with every queued operation applied.
    pub state: PartitionState,
    pub tail: BTreeMap<u64, TailEntry>,
    pub durable_vote: Option<Vote>,
    /// Log index through which the log is durable.
    pub durable: Option<u64>,
    pub committed: Option<LogId>,
    /// The ranges of log indexes that have derived records, including records still queued for
    /// the index.
    pub claims: RangeSet<u64>,
    /// A counter that rises whenever entry locations become invalid: on a truncation, a purge
    /// past the last entry, or the deletion of old history. A reader compares it before and after
    /// a read from the disk.
    pub generation: u64,
}

impl Partitions {
    pub(crate) fn new(recovered: BTreeMap<PartitionId, Live>, tail_bytes: usize) -> Self {
        let logs = recovered.into_iter().map(|(id, live)| {
            let live = RwLock::new(live);
            (id, Arc::new(Partition { id, live }))
        });
        Self {
            logs: RwLock::new(logs.collect()),
            tail: Mutex::new(TailBudget::new(tail_bytes)),
        }
    }

    /// The partition's log, which is empty before the first write.
    pub(crate) fn get(&self, id: PartitionId) -> Arc<Partition> {
        if let Some(partition) = self.logs.read().get(&id) {
            return partition.clone();
        }
        let mut logs = self.logs.write();
        let live = RwLock::default();
        logs.entry(id)
            .or_insert_with(|| Arc::new(Partition { id, live }))
            .clone()
    }

    /// Ids of the partitions with a vote or an entry.
    pub(crate) fn used(&self) -> Vec<PartitionId> {
        let logs = self.logs.read();
        let used = logs.values().filter(|partition| {
            let live = partition.live.read();
            live.state.last.is_some() || live.state.vote.is_some()
        });
        used.map(|partition| partition.id).collect()
    }

    /// Evicts the oldest entries from the tail until it is within its budget, but keeps
    /// entries that are not indexed yet. `indexed` is the stamp up to which (inclusive) all
    /// operations are indexed.
    pub(crate) fn evict(&self, indexed: u64) {
        loop {
            let Some(arrival) = self.tail.lock().next_to_leave(indexed) else {
                return;
            };
            let partition = self.get(arrival.partition);
            let mut live = partition.live.write();
            // Skip an entry that was truncated meanwhile: its bytes are already back in the
            // budget.
            if live
                .tail
                .get(&arrival.index)
                .is_some_and(|tail| tail.stamp == arrival.stamp)
                && let Some(tail) = live.tail.remove(&arrival.index)
            {
                self.tail.lock().left(bytes_of(&tail.entry));
            }
        }
    }
}

impl Live {
    pub(crate) fn recovered(
        state: PartitionState,
        committed: Option<LogId>,
        claims: RangeSet<u64>,
    ) -> Self {
        Self {
            durable_vote: state.vote,
            durable: state.last.map(|last| last.index),
            committed,
            claims,
            state,
            ..Self::default()
        }
    }

    /// Notes that the operation `stamp`, which ended with the frame `last`, is durable.
    pub(crate) fn became_durable(&mut self, last: &FrameKind, stamp: u64) {
        let index = match last {
            FrameKind::Vote(vote) => {
                self.durable_vote = Some(*vote);
                return;
            }
            FrameKind::Entry { id, .. } => id.index,
            _ => return,
        };
        // Some of the operation's entries may have been truncated since. Entries that
        // replaced them have a later stamp, and do not count here.
        let durable = self
            .tail
            .range(..=index)
            .rev()
            .find(|(_, tail)| tail.stamp <= stamp);
        if let Some((index, _)) = durable {
            self.durable = self.durable.max(Some(*index));
        }
    }

    /// Applies a frame that is not an entry; returns the number of bytes freed in the tail.
    pub(crate) fn change(&mut self, kind: &FrameKind) -> usize {
        let removed = self.state.apply(kind);
        let mut bytes = 0;
        if !removed.is_empty() {
            self.generation += 1;
            self.claims.remove(removed.clone());
            bytes = self
                .tail
                .split_off(&removed.start)
                .values()
                .map(|tail| bytes_of(&tail.entry))
                .sum();
            if self.durable >= Some(removed.start) {
                self.durable = removed.start.checked_sub(1);
            }
        }
        match kind {
            // Purged entries count as durable, since a snapshot covers them.
            FrameKind::Purge { .. } => {
                self.durable = self
                    .durable
                    .max(self.state.purged.map(|purged| purged.index))
            }
            FrameKind::Release { .. } => {
                self.generation += 1;
                claims::remove(&mut self.claims, 0..self.state.kept_start());
            }
            _ => {}
        }
        bytes
    }

    /// The last entry that is known to be committed and is durable on this node.
    pub(crate) fn durable_committed(&self) -> Option<LogId> {
        let committed = self.committed?;
        let durable = self.durable?;
        if committed.index <= durable {
            return Some(committed);
        }
        // The last durable entry precedes the committed entry in the live log, so it is
        // committed too.
        self.state.id_at(durable)
    }
}
