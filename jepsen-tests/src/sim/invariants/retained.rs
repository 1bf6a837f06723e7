//! Retention deletes no more history than configured: the newest bytes stay, and so does
//! everything that no snapshot covers (ARCHITECTURE, D22).

/// The part of the log that a node retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) struct Kept {
    /// Its first log index.
    pub(in crate::sim) from: u64,
    /// The size of its segments, in bytes.
    pub(in crate::sim) bytes: u64,
}

/// The number of bytes by which one write can exceed a segment's nominal size. Segments are
/// deleted whole, so a node may retain up to one segment less than configured. The check
/// allows for a segment of the largest size.
const SEGMENT_OVER_BYTES: u64 = 128 << 10;

/// Checks that a node retains at least `retention` bytes of log; `None` means the whole log.
/// Call it for the node that retains the most: the others may have less because they installed
/// a snapshot.
pub(in crate::sim) fn retained(
    node: u64,
    kept: Kept,
    segment_bytes: u64,
    retention: Option<u64>,
) -> Result<(), String> {
    if kept.from <= 1 {
        return Ok(());
    }
    let Some(stay) = retention else {
        return Err(format!(
            "node {node} has given up the log before {}, and everything is to be kept",
            kept.from
        ));
    };
    if kept.bytes + segment_bytes + SEGMENT_OVER_BYTES < stay {
        return Err(format!(
            "node {node} keeps {} bytes from log index {} on, where {stay} are to stay",
            kept.bytes, kept.from
        ));
    }
    Ok(())
}

/// Checks that a ready node's newest snapshot covers all history that it has deleted.
pub(in crate::sim) fn covered(node: u64, first: u64, snapshot: u64) -> Result<(), String> {
    if first > snapshot + 1 {
        return Err(format!(
            "node {node} has given up the log before {first}, and its newest snapshot is of {snapshot}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_bytes_stay() {
        let kept = |from, bytes| retained(1, Kept { from, bytes }, 1_000, Some(500_000));
        assert_eq!(kept(1, 7), Ok(()));
        assert_eq!(kept(70, 400_000), Ok(()));
        assert!(kept(70, 300_000).is_err());
    }

    #[test]
    fn without_a_retention_everything_stays() {
        let kept = |from| {
            retained(
                1,
                Kept {
                    from,
                    bytes: 1 << 30,
                },
                1_000,
                None,
            )
        };
        assert_eq!(kept(1), Ok(()));
        assert!(kept(2).is_err());
    }

    #[test]
    fn what_no_snapshot_covers_stays() {
        assert_eq!(covered(1, 1, 0), Ok(()));
        assert_eq!(covered(1, 31, 30), Ok(()));
        assert!(covered(1, 32, 30).is_err());
    }
}
