//! The indexer. Log writes are acknowledged without waiting for them to be indexed.

mod queue;

pub(crate) use queue::{IndexQueue, UnindexedBatch};

use crate::index::keys::{claims, committed};
use crate::index::{Index, IndexError, IndexOperation, IndexWriter, Maintenance};
use crate::live::Partitions;
use huntlog_ids::PartitionId;
use parking_lot::{Mutex, RwLock};
use queue::Work;
use rangemap::RangeSet;
use std::collections::BTreeMap;

/// The index, and the queue of changes that are written to it step by step.
pub(crate) struct Indexer {
    pub queue: IndexQueue,
    /// `None` once closed, so that the database is released while handles still exist.
    index: RwLock<Option<Index>>,
    /// For each partition, the ranges of log indexes whose records are in the index. Queued
    /// records do not count.
    claimed: Mutex<BTreeMap<PartitionId, RangeSet<u64>>>,
    maintenance: Mutex<Maintenance>,
}

impl Indexer {
    pub(crate) fn new(
        index: Index,
        claimed: BTreeMap<PartitionId, RangeSet<u64>>,
        maintenance: Maintenance,
        queue: IndexQueue,
    ) -> Self {
        queue.hold_back(index.writes_blocks());
        queue.request_maintenance();
        Self {
            queue,
            maintenance: Mutex::new(maintenance),
            index: RwLock::new(Some(index)),
            claimed: Mutex::new(claimed),
        }
    }

    /// The index, unless it is closed.
    pub(crate) fn index(&self) -> Option<Index> {
        self.index.read().clone()
    }

    /// Converts the index to the format of a data version that has become durable.
    pub(crate) fn set_data_version(&self, version: u32) {
        if let Some(index) = self.index() {
            index.set_data_version(version);
            self.queue.hold_back(index.writes_blocks());
            self.queue.request_maintenance();
        }
    }

    pub(crate) fn sync(&self) -> Result<(), IndexError> {
        self.index().map_or(Ok(()), |index| index.sync())
    }

    pub(crate) fn close(&self) {
        *self.index.write() = None;
    }

    /// Moves a limited part of the queue into the index, and does a step of its maintenance.
    /// Returns `false` if there was nothing to do.
    pub(crate) fn step(&self, partitions: &Partitions) -> Result<bool, IndexError> {
        let Some(index) = self.index() else {
            return Ok(false);
        };
        let work = self.queue.take_work();
        if let Some(work) = &work {
            self.write(&index, work, partitions)?;
            self.queue.finish(work);
            if let Some(last) = work.batches.last() {
                partitions.evict(last.stamp);
            }
        }
        if self.queue.take_maintenance_request() || self.maintenance.lock().is_retry_due() {
            let entries = count_entries(&self.claimed.lock());
            if self.maintenance.lock().step(&index, entries)? {
                self.queue.request_maintenance();
                return Ok(true);
            }
        }
        Ok(work.is_some())
    }

    fn write(&self, index: &Index, work: &Work, partitions: &Partitions) -> Result<(), IndexError> {
        let mut writer = IndexWriter::new(index);
        let (mut claimed, mut maintenance) = (self.claimed.lock(), self.maintenance.lock());
        for UnindexedBatch { updates, .. } in &work.batches {
            writer.updates(updates)?;
            for operation in &updates.operations {
                let (partition, range) = match operation {
                    IndexOperation::Put {
                        partition, index, ..
                    } => {
                        maintenance.note_entry(*partition, *index);
                        continue;
                    }
                    IndexOperation::Remove { partition, range } => (partition, range.clone()),
                    IndexOperation::Release { partition, before } => {
                        index.raise_peak(count_entries(&claimed))?;
                        maintenance.note_release(*partition, *before);
                        self.queue.request_maintenance();
                        (partition, 0..*before)
                    }
                };
                if let Some(kept) = claimed.get_mut(partition) {
                    claims::remove(kept, range);
                }
            }
        }
        writer.at_boundary();
        for (pending, bytes) in &work.records {
            writer.put_record(pending.partition, pending.index, bytes)?;
            let kept = claimed.entry(pending.partition).or_default();
            kept.insert(pending.index..pending.index + 1);
            writer.claim(pending.partition, claims::value(kept));
            writer.flush_if_full()?;
        }
        for partition in &work.committed {
            let durable = partitions.get(*partition).live.read().durable_committed();
            match durable {
                Some(id) => writer
                    .changes
                    .put(&committed::key(*partition), &committed::value(id)),
                None => writer.changes.remove(&committed::key(*partition)),
            }
        }
        writer.flush()
    }
}

fn count_entries(claimed: &BTreeMap<PartitionId, RangeSet<u64>>) -> u64 {
    let ranges = claimed.values().flat_map(RangeSet::iter);
    ranges.map(|range| range.end - range.start).sum()
}
