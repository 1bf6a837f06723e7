//! Looking up locations and records: first in their block, and then under their own keys.

use super::keys::block::{self, Block, Item};
use super::{Index, IndexError, Location, keys};
use bytes::Bytes;
use huntlog_ids::PartitionId;
use std::ops::Range;

/// Items with their log indexes, ascending.
type Found<T> = Result<Vec<(u64, T)>, IndexError>;

impl Index {
    /// Locates consecutive entries from the start of `range`. Stops at the end of the range, at
    /// the first missing entry, or at `max_bytes` of payload. The first entry may exceed
    /// `max_bytes`.
    pub(crate) fn locate(
        &self,
        partition: PartitionId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Found<Location> {
        let singles = |range, _| self.single_locations(partition, range);
        let mut found = self.consecutive(partition, range, max_bytes, singles)?;
        let bytes: usize = found.iter().map(|(_, location)| location.bytes()).sum();
        if bytes > max_bytes && found.len() > 1 {
            found.pop();
        }
        Ok(found)
    }

    /// Reads consecutive records from the start of `range`, until `max_bytes` is reached. The byte
    /// limit never excludes the first record.
    pub(crate) fn records(
        &self,
        partition: PartitionId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Found<Bytes> {
        let singles = |range, max_bytes| self.single_records(partition, range, max_bytes);
        self.consecutive(partition, range, max_bytes, singles)
    }

    /// Reads items until one is missing or `max_bytes` is reached. `singles` reads those of a range
    /// that are in no block.
    fn consecutive<T: Item>(
        &self,
        partition: PartitionId,
        range: Range<u64>,
        max_bytes: usize,
        singles: impl Fn(Range<u64>, usize) -> Found<T>,
    ) -> Found<T> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let mut start = range.start;
        while start < range.end {
            let _no_conversion = self.converting.read();
            let end = block::range_of(start).end.min(range.end);
            let mut block = self.block::<T>(partition, start)?;
            for index in start..end {
                if block.slot(index).is_none() {
                    let next_present = (index..end).find(|next| block.slot(*next).is_some());
                    let absent = index..next_present.unwrap_or(end);
                    for (index, item) in singles(absent, max_bytes - bytes)? {
                        *block.slot(index) = Some(item);
                    }
                }
                let Some(item) = block.slot(index).take() else {
                    return Ok(found);
                };
                bytes += item.bytes();
                found.push((index, item));
                if bytes >= max_bytes {
                    return Ok(found);
                }
            }
            start = end;
        }
        Ok(found)
    }

    /// Reads the block that `index` belongs to.
    pub(super) fn block<T: Item>(
        &self,
        partition: PartitionId,
        index: u64,
    ) -> Result<Block<T>, IndexError> {
        match self.store.get(&block::key::<T>(partition, index))? {
            Some(value) => {
                Block::decode(value.into()).ok_or_else(|| IndexError::malformed("a block"))
            }
            None => Ok(Block::empty()),
        }
    }

    /// Reads the locations of a range that have their own keys.
    pub(super) fn single_locations(
        &self,
        partition: PartitionId,
        range: Range<u64>,
    ) -> Found<Location> {
        let key = |index| keys::entry::key(partition, index).to_vec();
        let mut found = Vec::new();
        self.store
            .scan(key(range.start)..key(range.end), &mut |key, value| {
                found.push(keys::entry::index_of(key).zip(keys::entry::decode(value)));
                true
            })?;
        let found: Option<Vec<_>> = found.into_iter().collect();
        found.ok_or_else(|| IndexError::malformed("an entry's location"))
    }

    /// Reads the records of a range that have their own keys, until `max_bytes` is reached.
    /// The byte limit never excludes the first record.
    fn single_records(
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
