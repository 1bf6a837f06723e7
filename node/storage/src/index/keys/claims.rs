//! The key that maps a partition to its claims: the ranges of log indexes whose derived records
//! the index claims to have. If a claimed record is not found, the index is damaged.

use std::ops::Range;

use huntlog_ids::PartitionId;
use rangemap::RangeSet;

use super::{TAG_CLAIMS, be_u64};

pub(crate) fn key(partition: PartitionId) -> [u8; 5] {
    let mut key = [TAG_CLAIMS; 5];
    key[1..].copy_from_slice(&partition.0.to_be_bytes());
    key
}

/// Takes `range` out of `claims`. The set's own method panics on an empty range.
pub(crate) fn remove(claims: &mut RangeSet<u64>, range: Range<u64>) {
    if !range.is_empty() {
        claims.remove(range);
    }
}

pub(crate) fn value(claims: &RangeSet<u64>) -> Vec<u8> {
    let numbers = claims.iter().flat_map(|range| [range.start, range.end]);
    numbers.flat_map(u64::to_be_bytes).collect()
}

pub(crate) fn decode(value: &[u8]) -> Option<RangeSet<u64>> {
    let mut claims = RangeSet::default();
    for pair in value.chunks(16) {
        let range = be_u64(pair, 0)?..be_u64(pair, 8)?;
        claims.extend(Some(range).filter(|it| !it.is_empty()));
    }
    Some(claims)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_round_trip() {
        let mut claims = RangeSet::default();
        claims.insert(3..9);
        claims.insert(20..21);
        assert_eq!(decode(&value(&claims)), Some(claims));
        assert_eq!(decode(&[1; 17]), None);
    }
}
