//! The keys of blocks. A block has the locations, or the small records, of 64 consecutive log indexes.
//!
//! ```text
//! key      = tag:1 partition:4 number:8     the number is the log index divided by 64
//! value    = present:8 item...              one bit for each log index, the lowest bit first
//! location = segment offset length term node-id
//! record   = length bytes
//! ```
//! The numbers of an item are varints. Those of a location are XORed with the previous location's,
//! so most take one byte.

use super::entry::Location;
use super::{TAG_LOCATION_BLOCK, TAG_RECORD_BLOCK};
use crate::limits::BLOCK_ENTRIES;
use crate::segment::Position;
use bytes::{Buf as _, Bytes};
use huntlog_ids::{NodeId, PartitionId};
use prost::encoding::{decode_varint, encode_varint};
use std::ops::Range;

/// What a block stores for one log index.
pub(crate) trait Item: Sized {
    const TAG: u8;
    fn encode(&self, previous: Option<&Self>, out: &mut Vec<u8>);
    fn decode(previous: Option<&Self>, input: &mut Bytes) -> Option<Self>;
    /// The bytes that count towards the limit of a read.
    fn bytes(&self) -> usize;
}

/// Returns the log indexes of the block that `index` belongs to.
pub(crate) fn range_of(index: u64) -> Range<u64> {
    let start = index - index % BLOCK_ENTRIES;
    start..start.saturating_add(BLOCK_ENTRIES)
}

/// Returns the key of the block that `index` belongs to.
pub(crate) fn key<T: Item>(partition: PartitionId, index: u64) -> [u8; 13] {
    let mut key = [T::TAG; 13];
    key[1..5].copy_from_slice(&partition.0.to_be_bytes());
    key[5..].copy_from_slice(&(index / BLOCK_ENTRIES).to_be_bytes());
    key
}

/// The items of one block. Any of them can be absent.
#[derive(Debug, PartialEq)]
pub(crate) struct Block<T>(Vec<Option<T>>);

impl<T: Item> Block<T> {
    pub(crate) fn empty() -> Self {
        Self((0..BLOCK_ENTRIES).map(|_| None).collect())
    }

    pub(crate) fn slot(&mut self, index: u64) -> &mut Option<T> {
        &mut self.0[(index % BLOCK_ENTRIES) as usize]
    }

    /// Returns the block's value, or `None` if it has no item.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        let mut value = vec![0; 8];
        let (mut present, mut previous) = (0_u64, None);
        for (slot, item) in self.0.iter().enumerate() {
            let Some(item) = item else { continue };
            item.encode(previous, &mut value);
            present |= 1 << slot;
            previous = Some(item);
        }
        value[..8].copy_from_slice(&present.to_be_bytes());
        (present != 0).then_some(value)
    }

    pub(crate) fn decode(mut value: Bytes) -> Option<Self> {
        let present = value.try_get_u64().ok()?;
        let Self(mut items) = Self::empty();
        let mut previous = None;
        for (slot, item) in items.iter_mut().enumerate() {
            if present & 1 << slot != 0 {
                previous = Some(&*item.insert(T::decode(previous, &mut value)?));
            }
        }
        value.is_empty().then_some(Self(items))
    }
}

fn numbers_of(location: &Location) -> [u64; 5] {
    let Position { segment, offset } = location.position;
    let length = location.length.into();
    [segment, offset, length, location.term, location.node_id.0]
}

impl Item for Location {
    const TAG: u8 = TAG_LOCATION_BLOCK;

    fn encode(&self, previous: Option<&Self>, out: &mut Vec<u8>) {
        let previous = previous.map(numbers_of).unwrap_or_default();
        for (number, before) in numbers_of(self).into_iter().zip(previous) {
            encode_varint(number ^ before, out);
        }
    }

    fn decode(previous: Option<&Self>, input: &mut Bytes) -> Option<Self> {
        let mut numbers = previous.map(numbers_of).unwrap_or_default();
        for number in &mut numbers {
            *number ^= decode_varint(input).ok()?;
        }
        let [segment, offset, length, term, node_id] = numbers;
        Some(Self {
            position: Position::new(segment, offset),
            length: length.try_into().ok()?,
            term,
            node_id: NodeId(node_id),
        })
    }

    fn bytes(&self) -> usize {
        self.length as usize
    }
}

impl Item for Bytes {
    const TAG: u8 = TAG_RECORD_BLOCK;

    fn encode(&self, _: Option<&Self>, out: &mut Vec<u8>) {
        encode_varint(self.len() as u64, out);
        out.extend_from_slice(self);
    }

    fn decode(_: Option<&Self>, input: &mut Bytes) -> Option<Self> {
        let length = usize::try_from(decode_varint(input).ok()?).ok()?;
        (length <= input.len()).then(|| input.split_to(length))
    }

    fn bytes(&self) -> usize {
        self.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_format<T: Item + PartialEq + std::fmt::Debug>(items: [T; 2], encoded: &[u8]) {
        let mut block = Block::empty();
        assert_eq!(block.encode(), None);
        for (index, item) in [129, 191].into_iter().zip(items) {
            *block.slot(index) = Some(item);
        }
        let value = Bytes::from(block.encode().unwrap());
        assert_eq!(value, [&[0x80, 0, 0, 0, 0, 0, 0, 2], encoded].concat());
        for length in 0..value.len() {
            assert_eq!(Block::<T>::decode(value.slice(..length)), None);
        }
        assert_eq!(Block::<T>::decode([&value[..], &[0]].concat().into()), None);
        assert_eq!(Block::decode(value), Some(block));
    }

    #[test]
    fn blocks_match_data_version_12_and_a_wrong_length_is_detected() {
        let location = |offset| Location {
            position: Position::new(1, offset),
            length: 3,
            term: 4,
            node_id: NodeId(5),
        };
        check_format([2, 10].map(location), &[1, 2, 3, 4, 5, 0, 8, 0, 0, 0]);
        check_format(["", "ab"].map(Bytes::from), b"\0\x02ab");
        let place = [0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 2];
        assert_eq!(
            key::<Location>(PartitionId(9), 191).split_at(1),
            (&[7][..], &place[..])
        );
        assert_eq!(
            key::<Bytes>(PartitionId(9), 128).split_at(1),
            (&[8][..], &place[..])
        );
    }
}
