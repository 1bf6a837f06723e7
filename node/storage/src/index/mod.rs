//! The index of entries and derived records. It can be rebuilt from the segments, and the
//! records can be derived again.
//!
//! [`Index`] defines the keys; a [`KeyValue`] stores them: sled in production, and in the
//! simulation a map that can lose its last batches. If a lookup does not find a kept entry, the
//! index is damaged.
//!
//! sled's memory follows its number of keys. So from data version 12 on, locations and small
//! records are stored in blocks. Large records have their own keys, as all items had before.

mod eviction;
pub(crate) mod keys;
mod lookup;
mod maintenance;
mod shrinking;
#[cfg(feature = "simulation")]
mod sim_store;
mod sled_store;
mod writer;

pub(crate) use keys::entry::Location;
pub(crate) use maintenance::Maintenance;
pub(crate) use shrinking::ShrinkingStore;
#[cfg(feature = "simulation")]
pub use sim_store::SimIndex;
pub(crate) use sled_store::SledStore;
pub(crate) use writer::IndexWriter;

use crate::data_version::BLOCKS_DATA_VERSION;
use crate::error::is_full;
use crate::limits::{BLOCK_ENTRIES, MAINTENANCE_STEP_BYTES};
use crate::segment::Position;
use bytes::Bytes;
use huntlog_ids::{LogId, PartitionId};
use keys::block;
use parking_lot::RwLock;
use rangemap::RangeSet;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shrinking {
    InProgress,
    Done,
    /// The store works as before, and keeps its size.
    Failed,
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
    /// Does one step of giving unused space back to the file system.
    fn shrink(&self) -> Result<Shrinking, IndexError> {
        Ok(Shrinking::Done)
    }
}

/// The index, with typed keys and values, on top of a [`KeyValue`].
#[derive(Clone)]
pub(crate) struct Index {
    store: Arc<dyn KeyValue>,
    writes_blocks: Arc<AtomicBool>,
    /// Locked while items move into their block, since a lookup could miss them in both places.
    converting: Arc<RwLock<()>>,
}

impl Index {
    pub(crate) fn new(store: Arc<dyn KeyValue>) -> Self {
        Self {
            store,
            writes_blocks: Arc::default(),
            converting: Arc::default(),
        }
    }

    /// Writes the format of this data version from now on. The version must be durable.
    pub(crate) fn set_data_version(&self, version: u32) {
        self.writes_blocks
            .store(version >= BLOCKS_DATA_VERSION, Ordering::Relaxed);
    }

    pub(crate) fn writes_blocks(&self) -> bool {
        self.writes_blocks.load(Ordering::Relaxed)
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

    pub(crate) fn claims(&self, partition: PartitionId) -> Result<RangeSet<u64>, IndexError> {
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

    /// Removes some of the keys of a range of log indexes, and returns whether there were any.
    /// Blocks that reach beyond the range stay.
    fn remove_some(&self, partition: PartitionId, range: Range<u64>) -> Result<bool, IndexError> {
        let whole_blocks = range.start.next_multiple_of(BLOCK_ENTRIES).min(range.end)..range.end;
        let keys_of =
            |range: &Range<u64>, key: &dyn Fn(u64) -> Vec<u8>| key(range.start)..key(range.end);
        let mut changes = Changes::default();
        for keys in [
            keys_of(&range, &|index| keys::entry::key(partition, index).into()),
            keys_of(&range, &|index| {
                keys::record::key(partition, index, 0).into()
            }),
            keys_of(&whole_blocks, &|index| {
                block::key::<Location>(partition, index).into()
            }),
            keys_of(&whole_blocks, &|index| {
                block::key::<Bytes>(partition, index).into()
            }),
        ] {
            let mut bytes = 0;
            self.store.scan(keys, &mut |key, value| {
                changes.remove(key);
                bytes += value.len();
                changes.len() < threshold!(INDEX_BATCH_KEYS_MAX) && bytes < MAINTENANCE_STEP_BYTES
            })?;
        }
        if changes.len() == 0 {
            return Ok(false);
        }
        self.store.apply(changes).map(|()| true)
    }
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
    /// History that was released, with its records. [`Maintenance`] removes the keys later.
    Release { partition: PartitionId, before: u64 },
}
