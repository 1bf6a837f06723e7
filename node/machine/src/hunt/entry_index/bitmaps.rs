//! The encoding of an index in snapshots below feature level 14.
//!
//! ```text
//! index = count:varint (block:varint bitmap:bytes)...
//! ```
//! Each block of 65,536 log indexes has a roaring bitmap. An empty index has the empty block 0.

use roaring::RoaringBitmap;

use super::runs::{INDEX_MAX, Run};
use crate::codec::{DecodeError, Put, Reader};

const BLOCK_BITS: u32 = 16;
const WITHIN_BLOCK_MAX: u64 = (1 << BLOCK_BITS) - 1;

fn within_block(index: u64) -> u32 {
    u32::try_from(index & WITHIN_BLOCK_MAX).expect("16 bits fit")
}

pub(super) fn put(out: &mut Vec<u8>, runs: impl Iterator<Item = Run>) {
    let mut blocks = Vec::new();
    let mut count = 1;
    let mut block = 0;
    let mut bitmap = RoaringBitmap::new();
    for Run { mut first, last } in runs {
        while first <= last {
            if first >> BLOCK_BITS != block && !bitmap.is_empty() {
                put_block(&mut blocks, block, std::mem::take(&mut bitmap));
                count += 1;
            }
            block = first >> BLOCK_BITS;
            let last_in_block = last.min(first | WITHIN_BLOCK_MAX);
            bitmap.insert_range(within_block(first)..=within_block(last_in_block));
            first = last_in_block + 1;
        }
    }
    put_block(&mut blocks, block, bitmap);
    out.put_len(count);
    out.put_raw(&blocks);
}

fn put_block(out: &mut Vec<u8>, block: u64, mut bitmap: RoaringBitmap) {
    // Snapshots need a canonical form, and the same set can be in different roaring containers.
    bitmap.remove_run_compression();
    bitmap.optimize();
    out.put_varint(block);
    out.put_len(bitmap.serialized_size());
    bitmap.serialize_into(out).expect("a Vec takes all");
}

pub(super) fn read(reader: &mut Reader<'_>, mut add: impl FnMut(Run)) -> Result<(), DecodeError> {
    let what = "entry index";
    let damaged = DecodeError::Contradiction { what };
    let count = reader.count(what)?;
    let mut previous = None;
    for _ in 0..count {
        let block = reader.varint("block")?;
        let mut bytes = reader.bytes("bitmap")?;
        let bitmap = RoaringBitmap::deserialize_from(&mut bytes).map_err(|_| damaged)?;
        if !bytes.is_empty()
            || bitmap.max().is_some_and(|max| max >> BLOCK_BITS != 0)
            || block > INDEX_MAX >> BLOCK_BITS
            || bitmap.is_empty() && count > 1
            || Some(block) <= previous
        {
            return Err(damaged);
        }
        previous = Some(block);
        let mut indexes = bitmap.iter();
        while let Some(range) = indexes.next_range() {
            add(Run {
                first: block << BLOCK_BITS | u64::from(*range.start()),
                last: block << BLOCK_BITS | u64::from(*range.end()),
            });
        }
    }
    Ok(())
}
