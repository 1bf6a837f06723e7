//! The key that holds the most entries that the index's file has had room for.

use super::{TAG_PEAK, be_u64};

pub(crate) const KEY: [u8; 1] = [TAG_PEAK];

pub(crate) fn value(entries: u64) -> [u8; 8] {
    entries.to_be_bytes()
}

pub(crate) fn decode(value: &[u8]) -> Option<u64> {
    be_u64(value, 0).filter(|_| value.len() == 8)
}
