//! The id of a hunt, and the partition that follows from it.

use std::borrow::Cow;

use unicode_normalization::UnicodeNormalization as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::PartitionId;

/// The longest id of a hunt, in bytes. Sessions, players, clues, hints, treasures and custom
/// types have the same limit.
pub const ID_BYTES_MAX: usize = 128;

/// The most partitions of a cluster.
pub const PARTITIONS_MAX: u32 = 64;

/// The number of slots. A hunt's id hashes to a slot, and slots are assigned to partitions
/// round-robin.
pub const SLOTS: u32 = 4_096;

/// Returns the id in Unicode's composed form (NFC), in which new ids are stored: an é is
/// then one character, however it was typed.
#[must_use]
pub fn composed(id: &str) -> Cow<'_, str> {
    match id.is_ascii() || unicode_normalization::is_nfc(id) {
        true => id.into(),
        false => id.nfc().collect::<String>().into(),
    }
}

/// Returns the partition of a hunt in a cluster of `partitions`. As on the wire, 0 means 1.
///
/// The composed id is hashed, so a batch stays in its partition when the leader composes its ids.
/// Nodes use this rule when they apply the log, so it must never change. They pin the Unicode tables
/// in `huntlog-machine`; a program without that crate may have other tables.
#[must_use]
pub fn partition_of(hunt: &str, partitions: u32) -> PartitionId {
    if partitions <= 1 {
        return PartitionId(0);
    }
    let slot = xxh3_64(composed(hunt).as_bytes()) % u64::from(SLOTS);
    PartitionId(u32::try_from(slot).expect("less than SLOTS") % partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values come from xxHash's C library and Python's `unicodedata`.
    #[test]
    fn the_partition_of_a_hunt_never_changes() {
        for (hunt, expected) in [
            ("h", [0, 1, 10, 38]),
            ("harbour", [0, 0, 6, 30]),
            ("Harbour", [0, 1, 10, 26]),
            ("the-long-night-of-the-museums", [0, 0, 6, 14]),
            ("caf\u{e9}", [0, 1, 7, 63]),
            ("cafe\u{301}", [0, 1, 7, 63]),
            ("\u{fb01}nd", [0, 1, 7, 15]),
            ("find", [0, 0, 6, 54]),
        ] {
            let found = [1, 3, 12, 64].map(|count| partition_of(hunt, count).0);
            assert_eq!(found, expected, "{hunt}");
        }
    }
}
