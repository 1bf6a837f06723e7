//! The newest applied entries, in memory, for subscribers and most readers.
//!
//! Readers pull at their own pace. A reader that falls behind the tail reads from the disk,
//! so that no reader slows down the writers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;

use huntlog_raft::{AppliedEntry, PartitionId};

/// Progress of this node in applying the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AppliedMark {
    /// The next log index to be applied.
    pub next_index: u64,
    /// The offset after the last accepted event.
    pub end_offset: u64,
    /// The log's time, in milliseconds since 1970.
    pub time_ms: u64,
}

#[derive(Debug)]
pub(crate) enum TailLookup {
    Entry(Arc<AppliedEntry>),
    /// The entry is older than the tail, and has to be read from the disk.
    Older,
    NotYet,
}

/// A bounded window on the newest applied entries.
pub(crate) struct Tail {
    partition: PartitionId,
    tails: Tails,
    mark: watch::Sender<AppliedMark>,
}

/// The windows of a node's partitions, which share one budget.
#[derive(Clone)]
pub(in crate::partition) struct Tails {
    windows: Arc<RwLock<BTreeMap<PartitionId, Window>>>,
    bytes_max: usize,
}

impl Tails {
    pub(in crate::partition) fn new(bytes_max: usize) -> Self {
        Self {
            windows: Arc::default(),
            bytes_max,
        }
    }
}

#[derive(Default)]
struct Window {
    /// Entries with consecutive log indexes.
    entries: VecDeque<Arc<AppliedEntry>>,
    bytes: usize,
}

impl Window {
    /// Drops the oldest entry, and returns its size.
    fn drop_oldest(&mut self) -> Option<usize> {
        let bytes = self.entries.pop_front()?.memory_bytes();
        self.bytes -= bytes;
        Some(bytes)
    }
}

impl Tail {
    /// Creates an empty tail of a log that is applied up to `mark`.
    pub(in crate::partition) fn new(
        tails: Tails,
        partition: PartitionId,
        mark: AppliedMark,
    ) -> Self {
        tails.windows.write().insert(partition, Window::default());
        Self {
            partition,
            tails,
            mark: watch::Sender::new(mark),
        }
    }

    /// Adds the entry just applied. Room is made by evicting from the largest window. So a busy
    /// partition can use the whole budget, but cannot evict the entries of a quiet one.
    pub(crate) fn push(&self, entry: AppliedEntry, mark: AppliedMark) {
        let mut windows = self.tails.windows.write();
        let window = windows.entry(self.partition).or_default();
        window.bytes += entry.memory_bytes();
        window.entries.push_back(Arc::new(entry));
        let mut bytes: usize = windows.values().map(|window| window.bytes).sum();
        while bytes > self.tails.bytes_max {
            // The new entry stays, however large it is.
            let largest = windows
                .iter_mut()
                .filter(|(id, window)| **id != self.partition || window.entries.len() > 1)
                .max_by_key(|(_, window)| window.bytes);
            let Some(freed) = largest.and_then(|(_, window)| window.drop_oldest()) else {
                break;
            };
            crossed!(TAIL_CACHE_BYTES);
            bytes -= freed;
        }
        drop(windows);
        self.mark.send_replace(mark);
    }

    /// Starts over at `mark`, without entries.
    pub(crate) fn reset(&self, mark: AppliedMark) {
        self.tails
            .windows
            .write()
            .insert(self.partition, Window::default());
        self.mark.send_replace(mark);
    }

    /// Returns how far the log is applied.
    pub(crate) fn mark(&self) -> AppliedMark {
        *self.mark.borrow()
    }

    /// Returns a watch of how far the log is applied.
    pub(crate) fn watch(&self) -> watch::Receiver<AppliedMark> {
        self.mark.subscribe()
    }

    pub(crate) fn get(&self, index: u64) -> TailLookup {
        let windows = self.tails.windows.read();
        let window = &windows[&self.partition];
        let Some(first) = window.entries.front() else {
            return if index < self.mark.borrow().next_index {
                TailLookup::Older
            } else {
                TailLookup::NotYet
            };
        };
        let Some(position) = index.checked_sub(first.index()) else {
            return TailLookup::Older;
        };
        usize::try_from(position)
            .ok()
            .and_then(|position| window.entries.get(position))
            .map_or(TailLookup::NotYet, |entry| TailLookup::Entry(entry.clone()))
    }

    /// Returns the index of the entry that holds `offset`; `None` when the offset is older than
    /// the tail, or not applied yet.
    pub(crate) fn index_of_offset(&self, offset: u64) -> Option<u64> {
        let windows = self.tails.windows.read();
        let window = &windows[&self.partition];
        let first = window.entries.front()?;
        if offset < first.first_offset {
            return None;
        }
        let position = window
            .entries
            .partition_point(|entry| entry.first_offset + entry.accepted <= offset);
        window.entries.get(position).map(|entry| entry.index())
    }
}

#[cfg(test)]
mod tests {
    use huntlog_raft::{LogId, NodeId};

    use super::*;

    /// Pushes `count` entries, of which the node's budget holds nine.
    fn fill(tail: &Tail, count: u64) {
        for _ in 0..count {
            let index = tail.mark().next_index;
            let entry = AppliedEntry {
                log_id: LogId {
                    term: 1,
                    node_id: NodeId(1),
                    index,
                },
                data: vec![0; crate::limits::TAIL_CACHE_BYTES / 10].into(),
                record: bytes::Bytes::new(),
                first_offset: 0,
                accepted: 0,
                time_ms: 0,
            };
            tail.push(
                entry,
                AppliedMark {
                    next_index: index + 1,
                    ..tail.mark()
                },
            );
        }
    }

    fn held(tail: &Tail) -> usize {
        let all = (0..tail.mark().next_index).map(|index| tail.get(index));
        all.filter(|found| matches!(found, TailLookup::Entry(_)))
            .count()
    }

    #[test]
    fn the_largest_tail_is_evicted_first() {
        let tails = Tails::new(crate::limits::TAIL_CACHE_BYTES);
        let [hot, cold] =
            [0, 1].map(|id| Tail::new(tails.clone(), PartitionId(id), AppliedMark::default()));
        fill(&hot, 20);
        fill(&cold, 2);
        assert_eq!((held(&hot), held(&cold)), (7, 2));
        fill(&hot, 20);
        assert_eq!((held(&hot), held(&cold)), (7, 2));
        hot.reset(hot.mark());
        fill(&cold, 20);
        assert_eq!((held(&hot), held(&cold)), (0, 9));
    }
}
