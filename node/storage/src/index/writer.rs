//! The writer of the index, in atomic steps.

use super::keys::block::{self, Block, Item};
use super::{Changes, Index, IndexError, IndexOperation, IndexUpdates, Location, keys};
use crate::limits::BLOCK_RECORD_BYTES_MAX;
use crate::segment::Position;
use bytes::Bytes;
use huntlog_ids::PartitionId;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

/// The blocks that are being changed, by key.
pub(super) struct OpenBlocks<'a, T> {
    index: &'a Index,
    blocks: BTreeMap<[u8; 13], Block<T>>,
}

impl<'a, T: Item> OpenBlocks<'a, T> {
    fn new(index: &'a Index) -> Self {
        let blocks = BTreeMap::new();
        Self { index, blocks }
    }

    pub(super) fn slot(
        &mut self,
        partition: PartitionId,
        index: u64,
    ) -> Result<&mut Option<T>, IndexError> {
        let block = match self.blocks.entry(block::key::<T>(partition, index)) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(self.index.block(partition, index)?),
        };
        Ok(block.slot(index))
    }

    fn close_into(&mut self, changes: &mut Changes) {
        for (key, block) in std::mem::take(&mut self.blocks) {
            changes.0.push((key.to_vec(), block.encode()));
        }
    }
}

/// A writer that gathers changes into atomic steps of limited size.
pub(crate) struct IndexWriter<'a> {
    index: &'a Index,
    pub(crate) changes: Changes,
    pub(super) locations: OpenBlocks<'a, Location>,
    pub(super) records: OpenBlocks<'a, Bytes>,
    /// The cursor and the per-segment entry counts, as they will be once `changes` are written.
    reached: Option<(Position, BTreeMap<u64, u64>)>,
    claims: BTreeMap<PartitionId, Vec<u8>>,
}

impl<'a> IndexWriter<'a> {
    pub(crate) fn new(index: &'a Index) -> Self {
        Self {
            index,
            changes: Changes::default(),
            locations: OpenBlocks::new(index),
            records: OpenBlocks::new(index),
            reached: None,
            claims: BTreeMap::new(),
        }
    }

    pub(crate) fn updates(&mut self, updates: &IndexUpdates) -> Result<(), IndexError> {
        for operation in &updates.operations {
            match operation {
                IndexOperation::Put {
                    partition,
                    index,
                    location,
                } => {
                    if self.index.writes_blocks() {
                        *self.locations.slot(*partition, *index)? = Some(*location);
                    } else {
                        self.changes.put(
                            &keys::entry::key(*partition, *index),
                            &keys::entry::value(location),
                        );
                    }
                }
                IndexOperation::Remove { partition, range } => {
                    self.remove(*partition, range.clone())?
                }
                IndexOperation::Release { partition, before } => {
                    self.unclaim(*partition, 0..*before)?
                }
            }
            self.flush_if_full()?;
        }
        let counts = self
            .reached
            .take()
            .map(|(_, counts)| counts)
            .unwrap_or_default();
        let counts = counts
            .into_iter()
            .chain(updates.segment_entries.clone())
            .collect();
        self.reached = Some((updates.cursor, counts));
        Ok(())
    }

    /// Removes a range of entries with their records. The cursor advances only in a later step,
    /// so an interrupted removal is repeated at the next start.
    fn remove(&mut self, partition: PartitionId, range: Range<u64>) -> Result<(), IndexError> {
        self.flush()?;
        while self.index.remove_some(partition, range.clone())? {}
        let first_and_last_block = block::range_of(range.start).chain(block::range_of(range.end));
        for index in first_and_last_block.filter(|index| range.contains(index)) {
            *self.locations.slot(partition, index)? = None;
            *self.records.slot(partition, index)? = None;
        }
        self.unclaim(partition, range)
    }

    fn unclaim(&mut self, partition: PartitionId, range: Range<u64>) -> Result<(), IndexError> {
        self.flush()?;
        let mut kept = self.index.claims(partition)?;
        keys::claims::remove(&mut kept, range);
        self.changes
            .put(&keys::claims::key(partition), &keys::claims::value(&kept));
        Ok(())
    }

    pub(crate) fn put_record(
        &mut self,
        partition: PartitionId,
        index: u64,
        record: &Bytes,
    ) -> Result<(), IndexError> {
        if self.index.writes_blocks() {
            let is_small = record.len() <= BLOCK_RECORD_BYTES_MAX;
            *self.records.slot(partition, index)? = is_small.then(|| record.clone());
            if is_small {
                return Ok(());
            }
        }
        for (chunk, value) in (0..).zip(keys::record::values(record)) {
            self.changes
                .put(&keys::record::key(partition, index, chunk), &value);
        }
        Ok(())
    }

    pub(crate) fn at_boundary(&mut self) {
        if let Some((position, counts)) = self.reached.take() {
            self.changes
                .put(&keys::cursor::KEY, &keys::cursor::value(position));
            for (number, entries) in counts {
                self.changes
                    .put(&keys::segment::key(number), &keys::segment::value(entries));
            }
        }
    }

    pub(crate) fn claim(&mut self, partition: PartitionId, value: Vec<u8>) {
        self.claims.insert(partition, value);
    }

    pub(crate) fn flush_if_full(&mut self) -> Result<(), IndexError> {
        let blocks = self.locations.blocks.len() + self.records.blocks.len();
        if self.changes.len() + blocks < threshold!(INDEX_BATCH_KEYS_MAX) {
            return Ok(());
        }
        crossed!(INDEX_BATCH_KEYS_MAX);
        self.flush()
    }

    pub(crate) fn flush(&mut self) -> Result<(), IndexError> {
        self.at_boundary();
        self.locations.close_into(&mut self.changes);
        self.records.close_into(&mut self.changes);
        for (partition, value) in std::mem::take(&mut self.claims) {
            self.changes.put(&keys::claims::key(partition), &value);
        }
        let changes = std::mem::take(&mut self.changes);
        if changes.len() == 0 {
            return Ok(());
        }
        self.index.apply(changes)
    }
}
