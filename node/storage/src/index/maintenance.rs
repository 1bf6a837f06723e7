//! The index's background work, in steps so short that no append waits for one.
//!
//! It removes the keys of released history, moves the items of earlier data versions into blocks,
//! and then shrinks the file. Each step is atomic, and a start finds out what is left to do.

use super::keys::{self, block};
use super::{Changes, Index, IndexError, IndexWriter, Shrinking};
use crate::limits::{BLOCK_ENTRIES, BLOCK_RECORD_BYTES_MAX};
use huntlog_ids::PartitionId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The log indexes that one step converts.
const CONVERSION_STEP: u64 = 4 * BLOCK_ENTRIES;
/// Bounds on the pause after a failed copy of the index. It doubles with each failure.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3_600);

pub(crate) struct Maintenance {
    /// For each partition, the log index below which keys may remain to be removed.
    released: BTreeMap<PartitionId, u64>,
    is_converting: bool,
    shrinking: Shrinking,
    /// The time of the last failure to shrink, and the pause after it.
    failure: Option<(Instant, Duration)>,
}

impl Maintenance {
    /// Resumes the work after a start, given the first kept log index of each partition.
    pub(crate) fn resume(mut released: BTreeMap<PartitionId, u64>) -> Self {
        released.retain(|_, before| *before > 0);
        Self {
            released,
            is_converting: false,
            shrinking: Shrinking::Done,
            failure: None,
        }
    }

    pub(crate) fn note_release(&mut self, partition: PartitionId, before: u64) {
        self.released.insert(partition, before);
    }

    /// Protects a new entry. A log that was truncated to nothing can begin again at any index.
    pub(crate) fn note_entry(&mut self, partition: PartitionId, index: u64) {
        if let Some(before) = self.released.get_mut(&partition) {
            *before = index.min(*before);
        }
    }

    /// Whether the pause after a failure to shrink is over.
    pub(crate) fn is_retry_due(&self) -> bool {
        self.failure
            .is_some_and(|(at, pause)| at.elapsed() >= pause)
    }

    /// Does one step, and returns whether there is more to do. `entries` counts those that are kept.
    pub(crate) fn step(&mut self, index: &Index, entries: u64) -> Result<bool, IndexError> {
        while let Some((partition, before)) = self.released.first_key_value() {
            if index.remove_some(*partition, 0..*before)? {
                return Ok(true);
            }
            self.released.pop_first();
        }
        // An earlier release reads no blocks, and its compaction would leave erased texts in a copy.
        if !index.writes_blocks() {
            return Ok(false);
        }
        let was_converting = std::mem::replace(&mut self.is_converting, index.convert_some()?);
        match (was_converting, self.is_converting) {
            (false, true) => tracing::info!("converting the index to blocks"),
            (true, false) => tracing::info!("the index is converted"),
            _ => {}
        }
        if self.is_converting {
            return Ok(true);
        }
        // sled reuses free space, so a log that stays near its limit needs no shrinking.
        if self.shrinking != Shrinking::InProgress && entries >= index.peak()? / 2 {
            self.failure = None;
        } else if self.failure.is_none() || self.is_retry_due() {
            self.shrinking = index.store.shrink()?;
            match self.shrinking {
                Shrinking::InProgress => {}
                Shrinking::Done => {
                    self.failure = None;
                    index.set_peak(entries)?;
                }
                Shrinking::Failed => {
                    let pause = self.failure.map_or(RETRY_PAUSE_MIN, |(_, pause)| pause * 2);
                    self.failure = Some((Instant::now(), pause.min(RETRY_PAUSE_MAX)));
                }
            }
        }
        Ok(self.shrinking == Shrinking::InProgress)
    }
}

impl Index {
    fn peak(&self) -> Result<u64, IndexError> {
        let value = self.store.get(&keys::peak::KEY)?;
        Ok(value
            .and_then(|value| keys::peak::decode(&value))
            .unwrap_or(0))
    }

    fn set_peak(&self, entries: u64) -> Result<(), IndexError> {
        let mut changes = Changes::default();
        changes.put(&keys::peak::KEY, &keys::peak::value(entries));
        self.apply(changes)
    }

    /// Records that the index has held this many entries.
    pub(crate) fn raise_peak(&self, entries: u64) -> Result<(), IndexError> {
        self.set_peak(entries.max(self.peak()?))
    }

    /// Moves the first entries that have their own keys into blocks, with their small records.
    /// Returns whether there were any. An item that is in its block already is the newer one.
    fn convert_some(&self) -> Result<bool, IndexError> {
        let mut first = None;
        self.store.scan(
            vec![keys::TAG_ENTRY]..vec![keys::TAG_ENTRY + 1],
            &mut |key, _| {
                first = keys::entry::partition_of(key).zip(keys::entry::index_of(key));
                false
            },
        )?;
        let Some((partition, first)) = first else {
            return Ok(false);
        };
        let end = block::range_of(first).start.saturating_add(CONVERSION_STEP);
        let mut writer = IndexWriter::new(self);
        for (index, location) in self.single_locations(partition, first..end)? {
            writer
                .locations
                .slot(partition, index)?
                .get_or_insert(location);
            writer.changes.remove(&keys::entry::key(partition, index));

            let key = keys::record::key(partition, index, 0);
            let first_chunk = self.store.get(&key)?;
            let record =
                first_chunk.and_then(|chunk| keys::record::Assembly::begin(&chunk)?.finish());
            if let Some(record) = record.filter(|record| record.len() <= BLOCK_RECORD_BYTES_MAX) {
                writer.records.slot(partition, index)?.get_or_insert(record);
                writer.changes.remove(&key);
            }
        }
        // Only a new file frees the memory of the old keys, so ask for one.
        writer
            .changes
            .put(&keys::peak::KEY, &keys::peak::value(u64::MAX));
        let _no_lookup = self.converting.write();
        writer.flush().map(|()| true)
    }
}
