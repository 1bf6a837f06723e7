//! Retention deletes no more history than configured: the newest bytes stay, and so does
//! everything that no snapshot covers (decision D22).

/// The part of the log that a node retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) struct Kept {
    /// Its first log index.
    pub(in crate::sim) from: u64,
    pub(in crate::sim) bytes: u64,
    /// The size of the largest segment that the node ever had, deleted ones included.
    pub(in crate::sim) segment_bytes_max: u64,
}

/// The number of bytes by which an ordinary write can exceed a segment's nominal size.
const SEGMENT_OVER_BYTES: u64 = 128 << 10;

/// Checks that a node retains at least `retention` bytes of log; `None` means the whole log.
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
    // Segments are deleted whole, so a node may retain up to one segment less than configured.
    let one_segment = kept
        .segment_bytes_max
        .max(segment_bytes + SEGMENT_OVER_BYTES);
    if kept.bytes + one_segment < stay {
        return Err(format!(
            "node {node} keeps {} bytes from log index {} on, where {stay} are to stay",
            kept.bytes, kept.from
        ));
    }
    Ok(())
}

/// One node's history of a partition, with the verdict of [`retained`].
pub(in crate::sim) struct NodeHistory {
    pub(in crate::sim) from: u64,
    /// Whether the node lacks the newest acknowledged entry.
    pub(in crate::sim) is_behind: bool,
    pub(in crate::sim) verdict: Result<(), String>,
}

/// Returns the verdict on the history that starts first. The others may start at an installed snapshot.
///
/// Right after it installs a snapshot, a node can have the earliest start and no entries yet. So if
/// a node that is behind has too little, the next node must have enough.
pub(in crate::sim) fn longest_retained(mut histories: Vec<NodeHistory>) -> Result<(), String> {
    histories.sort_by_key(|history| history.from);
    let deciding = histories
        .iter()
        .find(|history| history.verdict.is_ok() || !history.is_behind)
        .or(histories.first());
    deciding.map_or(Ok(()), |history| history.verdict.clone())
}

/// I29: checks that a node has deleted the segment `number`, after far more than it retains was
/// written. `oldest` is its oldest segment.
pub(in crate::sim) fn unpinned(node: u64, number: u64, oldest: u64) -> Result<(), String> {
    if oldest <= number {
        return Err(format!(
            "I29: node {node} does not delete its segment {oldest}"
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
    fn the_newest_bytes_must_be_retained() {
        let kept = |from, bytes, segment_bytes_max| {
            let kept = Kept {
                from,
                bytes,
                segment_bytes_max,
            };
            retained(1, kept, 1_000, Some(500_000))
        };
        assert_eq!(kept(1, 7, 1_000), Ok(()));
        assert_eq!(kept(70, 400_000, 1_000), Ok(()));
        assert!(kept(70, 300_000, 199_999).is_err());
        assert_eq!(kept(70, 300_000, 200_000), Ok(()));
    }

    #[test]
    fn only_a_node_that_is_behind_may_start_first_and_have_too_little() {
        let short = |from, is_behind| NodeHistory {
            from,
            is_behind,
            verdict: Err("too little".to_owned()),
        };
        let enough = |from| NodeHistory {
            from,
            is_behind: false,
            verdict: Ok(()),
        };
        assert!(longest_retained(vec![short(50, true), enough(50)]).is_ok());
        assert!(longest_retained(vec![short(50, true), enough(74)]).is_ok());
        assert!(longest_retained(vec![enough(74), short(50, false)]).is_err());
        assert!(longest_retained(vec![short(50, true), short(74, false), enough(90)]).is_err());
        assert!(longest_retained(vec![short(50, true)]).is_err());
    }

    #[test]
    fn without_a_retention_limit_everything_must_be_retained() {
        let kept = |from| {
            retained(
                1,
                Kept {
                    from,
                    bytes: 1 << 30,
                    segment_bytes_max: 1_000,
                },
                1_000,
                None,
            )
        };
        assert_eq!(kept(1), Ok(()));
        assert!(kept(2).is_err());
    }

    #[test]
    fn entries_that_no_snapshot_covers_must_be_retained() {
        assert_eq!(covered(1, 1, 0), Ok(()));
        assert_eq!(covered(1, 31, 30), Ok(()));
        assert!(covered(1, 32, 30).is_err());
    }
}
