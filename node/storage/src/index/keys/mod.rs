//! The keys of the index; each kind has its own file. The tags are stored on disk, so never
//! reuse one.

pub(crate) mod block;
pub(crate) mod claims;
pub(crate) mod committed;
pub(crate) mod cursor;
pub(crate) mod entry;
pub(crate) mod peak;
pub(crate) mod record;
pub(crate) mod segment;

pub(crate) const TAG_ENTRY: u8 = 1;
pub(crate) const TAG_RECORD: u8 = 2;
pub(crate) const TAG_CURSOR: u8 = 3;
pub(crate) const TAG_COMMITTED: u8 = 4;
pub(crate) const TAG_CLAIMS: u8 = 5;
pub(crate) const TAG_SEGMENT: u8 = 6;
pub(crate) const TAG_LOCATION_BLOCK: u8 = 7;
pub(crate) const TAG_RECORD_BLOCK: u8 = 8;
pub(crate) const TAG_PEAK: u8 = 9;

/// Reads a big-endian integer. Keys are big-endian so that they sort as numbers do.
fn be_u32(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

fn be_u64(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use huntlog_ids::{LogId, NodeId, PartitionId};

    use super::*;
    use crate::segment::Position;
    use rangemap::RangeSet;

    /// The encoding must not change: an earlier release reads this index after a downgrade.
    #[test]
    fn keys_and_values_match_the_first_release() {
        let (partition, position) = (PartitionId(9), Position::new(1, 2));
        let (term, node_id, index) = (4, NodeId(5), 7);
        let location = entry::Location {
            position,
            length: 3,
            term,
            node_id,
        };
        let mut claimed = RangeSet::default();
        claimed.insert(1..2);
        let hex = |bytes: &[u8]| {
            bytes
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        let pair = |key: &[u8], value: &[u8]| format!("{}={}", hex(key), hex(value));
        let written = [
            pair(&entry::key(partition, index), &entry::value(&location)),
            pair(&record::key(partition, index, 0), &record::values(b"r")[0]),
            pair(&cursor::KEY, &cursor::value(position)),
            pair(
                &committed::key(partition),
                &committed::value(LogId {
                    term,
                    node_id,
                    index,
                }),
            ),
            pair(&claims::key(partition), &claims::value(&claimed)),
            pair(&segment::key(1), &segment::value(2)),
        ];
        let expected = [
            "01 00000009 0000000000000007 = 0000000000000001 0000000000000002 00000003 \
             0000000000000004 0000000000000005",
            "02 00000009 0000000000000007 0000 = 00000001 72",
            "03 = 0000000000000001 0000000000000002",
            "04 00000009 = 0000000000000004 0000000000000005 0000000000000007",
            "05 00000009 = 0000000000000001 0000000000000002",
            "06 0000000000000001 = 0000000000000002",
        ];
        assert_eq!(written, expected.map(|pair| pair.replace(' ', "")));
    }
}
