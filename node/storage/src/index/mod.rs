//! The index of entries and derived records. It can be rebuilt from the segments, and the
//! records can be derived again.
//!
//! [`Index`] defines the keys; a [`KeyValue`] stores them: sled in production, and in the
//! simulation a map that can lose its last batches. Every kept entry must have its key: if
//! a lookup does not find one, the index is damaged.

pub(crate) mod keys;
#[cfg(feature = "simulation")]
mod sim_store;
mod sled_store;
mod writer;

pub(crate) use keys::entry::Location;
#[cfg(feature = "simulation")]
pub use sim_store::SimIndex;
pub(crate) use sled_store::SledStore;
pub(crate) use writer::IndexWriter;

use crate::error::is_full;
use crate::ranges::RangeSet;
use crate::segment::Position;
use bytes::Bytes;
use huntlog_ids::{LogId, PartitionId};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

pub(crate) const DIR: &str = "index";
/// The file whose presence makes the next start rebuild the index.
pub(crate) const REBUILD: &str = "rebuild-index";

/// A fault of the index; the log is unharmed by it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IndexError {
    /// The index lost or mixed up keys, or cannot be read; it has to be rebuilt.
    Damage(String),
    Disk {
        operation: &'static str,
        kind: io::ErrorKind,
        reason: String,
    },
}

impl IndexError {
    pub(crate) fn reason(self) -> String {
        match self {
            IndexError::Damage(reason) | IndexError::Disk { reason, .. } => reason,
        }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Disk { kind, .. } if is_full(*kind))
    }

    fn malformed(what: &str) -> Self {
        IndexError::Damage(format!("{what} is malformed"))
    }
}

/// A key with its new value; `None` removes it.
pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

/// Changes that are applied atomically.
#[derive(Debug, Default)]
pub(crate) struct Changes(pub Vec<Change>);

impl Changes {
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.0.push((key.to_vec(), Some(value.to_vec())));
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.0.push((key.to_vec(), None));
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// A sorted map of bytes with atomic batches.
pub(crate) trait KeyValue: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError>;
    /// Calls `visit` for the keys of a range, ascending, until it returns `false`.
    fn scan(
        &self,
        range: Range<Vec<u8>>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError>;
    fn apply(&self, changes: Changes) -> Result<(), IndexError>;
    /// Makes everything applied so far durable.
    fn sync(&self) -> Result<(), IndexError>;
    /// Notes that the disk has failed, so that closing does not touch it again.
    fn forget(&self) {}
}

/// The index, with typed keys and values, on top of a [`KeyValue`].
#[derive(Clone)]
pub(crate) struct Index {
    store: Arc<dyn KeyValue>,
}

impl Index {
    pub(crate) fn new(store: Arc<dyn KeyValue>) -> Self {
        Self { store }
    }

    pub(crate) fn apply(&self, changes: Changes) -> Result<(), IndexError> {
        self.store.apply(changes)
    }

    pub(crate) fn sync(&self) -> Result<(), IndexError> {
        self.store.sync()
    }

    pub(crate) fn forget(&self) {
        self.store.forget();
    }

    pub(crate) fn cursor(&self) -> Result<Option<Position>, IndexError> {
        let Some(value) = self.store.get(&keys::cursor::KEY)? else {
            return Ok(None);
        };
        keys::cursor::decode(&value)
            .map(Some)
            .ok_or_else(|| IndexError::malformed("the cursor"))
    }

    pub(crate) fn committed(&self, partition: PartitionId) -> Result<Option<LogId>, IndexError> {
        let Some(value) = self.store.get(&keys::committed::key(partition))? else {
            return Ok(None);
        };
        keys::committed::decode(&value)
            .map(Some)
            .ok_or_else(|| IndexError::malformed("a committed id"))
    }

    pub(crate) fn claims(&self, partition: PartitionId) -> Result<RangeSet, IndexError> {
        let Some(value) = self.store.get(&keys::claims::key(partition))? else {
            return Ok(RangeSet::default());
        };
        keys::claims::decode(&value).ok_or_else(|| IndexError::malformed("a claim of records"))
    }

    pub(crate) fn segment_entries(&self, segment: u64) -> Result<u64, IndexError> {
        let Some(value) = self.store.get(&keys::segment::key(segment))? else {
            return Ok(0);
        };
        keys::segment::decode(&value).ok_or_else(|| IndexError::malformed("a segment's count"))
    }

    /// Locates consecutive entries from the start of `range`. Stops at the end of the range, at
    /// the first missing entry, or at `max_bytes` of payload. The first entry may exceed
    /// `max_bytes`.
    pub(crate) fn locate(
        &self,
        partition: PartitionId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Location)>, IndexError> {
        let mut found: Vec<(u64, Location)> = Vec::new();
        let mut fault = None;
        let mut bytes = 0;
        let mut expected = range.start;
        let keys = keys::entry::key(partition, range.start).to_vec()
            ..keys::entry::key(partition, range.end).to_vec();
        self.store.scan(keys, &mut |key, value| {
            let (Some(index), Some(location)) =
                (keys::entry::index_of(key), keys::entry::decode(value))
            else {
                fault = Some(IndexError::malformed("an entry's location"));
                return false;
            };
            bytes += location.length as usize;
            if index != expected || (bytes > max_bytes && !found.is_empty()) {
                return false;
            }
            expected += 1;
            found.push((index, location));
            bytes < max_bytes
        })?;
        fault.map_or(Ok(found), Err)
    }

    /// Reads the existing records of a range in ascending order, until `max_bytes` is reached.
    /// The byte limit never excludes the first record.
    pub(crate) fn records(
        &self,
        partition: PartitionId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, IndexError> {
        let mut found: Vec<(u64, Bytes)> = Vec::new();
        let mut bytes = 0;
        let mut open: Option<(u64, u16, keys::record::Assembly)> = None;
        let mut fault = None;
        let keys = keys::record::key(partition, range.start, 0).to_vec()
            ..keys::record::key(partition, range.end, 0).to_vec();
        self.store.scan(keys, &mut |key, value| {
            let Some((index, chunk)) = keys::record::place_of(key) else {
                fault = Some(IndexError::malformed("a record's key"));
                return false;
            };
            match &mut open {
                Some((of, next, assembly))
                    if *of == index && *next == chunk && !assembly.is_whole() =>
                {
                    assembly.push(value);
                    *next += 1;
                }
                // The remaining chunks are from a longer record that was overwritten.
                Some((of, _, assembly)) if *of == index && assembly.is_whole() => return true,
                _ if chunk == 0 => {
                    if let Err(error) = close(open.take(), &mut found, &mut bytes) {
                        fault = Some(error);
                        return false;
                    }
                    if bytes >= max_bytes && !found.is_empty() {
                        return false;
                    }
                    let Some(assembly) = keys::record::Assembly::begin(value) else {
                        fault = Some(IndexError::malformed("a record"));
                        return false;
                    };
                    open = Some((index, 1, assembly));
                }
                _ => {
                    fault = Some(IndexError::Damage(format!(
                        "chunk {chunk} of the record of entry {index} has no predecessor"
                    )));
                    return false;
                }
            }
            true
        })?;
        if let Some(fault) = fault {
            return Err(fault);
        }
        close(open, &mut found, &mut bytes)?;
        Ok(found)
    }

    /// Removes the entries and records of a range of log indexes, in steps that keep
    /// readers waiting only briefly.
    pub(crate) fn remove_range(
        &self,
        partition: PartitionId,
        range: Range<u64>,
    ) -> Result<(), IndexError> {
        for (from, to) in [
            (
                keys::entry::key(partition, range.start).to_vec(),
                keys::entry::key(partition, range.end).to_vec(),
            ),
            (
                keys::record::key(partition, range.start, 0).to_vec(),
                keys::record::key(partition, range.end, 0).to_vec(),
            ),
        ] {
            loop {
                let mut changes = Changes::default();
                self.store.scan(from.clone()..to.clone(), &mut |key, _| {
                    changes.remove(key);
                    changes.len() < crate::limits::INDEX_BATCH_KEYS_MAX
                })?;
                if changes.len() == 0 {
                    break;
                }
                self.store.apply(changes)?;
            }
        }
        Ok(())
    }
}

fn close(
    open: Option<(u64, u16, keys::record::Assembly)>,
    found: &mut Vec<(u64, Bytes)>,
    bytes: &mut usize,
) -> Result<(), IndexError> {
    let Some((index, _, assembly)) = open else {
        return Ok(());
    };
    let record = assembly
        .finish()
        .ok_or_else(|| IndexError::Damage(format!("the record of entry {index} is incomplete")))?;
    *bytes += record.len();
    found.push((index, record));
    Ok(())
}

/// The index changes that follow from one batch, or from one replayed segment.
#[derive(Debug, Default)]
pub(crate) struct IndexUpdates {
    pub operations: Vec<IndexOperation>,
    /// The position up to which everything is indexed afterwards.
    pub cursor: Position,
    /// Number of indexed entries per segment, up to the cursor.
    pub segment_entries: BTreeMap<u64, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IndexOperation {
    Put {
        partition: PartitionId,
        index: u64,
        location: Location,
    },
    /// Entries that were truncated.
    Remove {
        partition: PartitionId,
        range: Range<u64>,
    },
    /// History that was released, with its records.
    Release { partition: PartitionId, before: u64 },
}
