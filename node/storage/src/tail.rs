//! The log's tail in memory: everything not yet durable or not yet indexed, and as much of
//! the rest as the budget allows.

use crate::entry::LogEntry;
use huntlog_ids::PartitionId;
use std::collections::VecDeque;

/// Memory an entry takes beside its payload, roughly.
const OVERHEAD_BYTES: usize = 160;

#[derive(Debug, Clone)]
pub(crate) struct TailEntry {
    pub entry: LogEntry,
    /// Stamp (sequence number) of the operation that wrote the entry.
    pub stamp: u64,
}

pub(crate) fn bytes_of(entry: &LogEntry) -> usize {
    entry.payload.len() + OVERHEAD_BYTES
}

/// An item of the eviction queue: identifies an entry that was added to its partition's tail.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub partition: PartitionId,
    pub index: u64,
    pub stamp: u64,
}

/// The memory budget that the tails of all partitions share.
#[derive(Debug)]
pub(crate) struct TailBudget {
    arrivals: VecDeque<Arrival>,
    bytes: usize,
    limit: usize,
}

impl TailBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            arrivals: VecDeque::new(),
            bytes: 0,
            limit,
        }
    }

    pub(crate) fn arrived(&mut self, arrival: Arrival, bytes: usize) {
        self.arrivals.push_back(arrival);
        self.bytes += bytes;
    }

    pub(crate) fn left(&mut self, bytes: usize) {
        self.bytes -= bytes.min(self.bytes);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Pops the oldest arrival for eviction. Returns `None` if the tails are within the budget,
    /// or if the oldest entry is not indexed yet. `indexed` is the stamp up to which
    /// (inclusive) all operations are indexed.
    pub(crate) fn next_to_leave(&mut self, indexed: u64) -> Option<Arrival> {
        if self.bytes <= self.limit || self.arrivals.front()?.stamp > indexed {
            return None;
        }
        self.arrivals.pop_front()
    }
}
