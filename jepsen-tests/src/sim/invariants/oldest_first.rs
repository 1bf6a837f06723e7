//! I47: retention by size keeps the newest entries by true time.

use super::stamped_entry::Entry;

/// The error of a stamp that one wrong clock can cause.
const STAMP_ERROR_MS: u64 = 1_100;
/// The most by which the stamps of two leaders then differ at one moment.
const SKEW_MS: u64 = 2 * STAMP_ERROR_MS;

/// Checks that a log of `log_bytes` has `least_bytes` without the entries that are older than `deleted`.
pub(super) fn is_displaced(
    deleted: &Entry,
    entries: &[Entry],
    log_bytes: u64,
    least_bytes: u64,
) -> Result<(), String> {
    // Only stamps can tell that a later segment holds a copy of older entries.
    let stamps_tell = !has_wrong_stamps(entries);
    let older = entries.iter().filter(|entry| {
        entry.true_ms + SKEW_MS < deleted.true_ms
            && (stamps_tell || entry.segment <= deleted.segment)
    });
    let older_bytes: u64 = older.map(|entry| entry.bytes).sum();
    if log_bytes >= least_bytes + older_bytes {
        return Ok(());
    }
    Err(format!(
        "I47: entry {} of partition {} is deleted from a log of {log_bytes} bytes, of which {older_bytes} are older; {least_bytes} are to stay",
        deleted.index, deleted.partition
    ))
}

/// Checks that few segments are left that are beyond the limit and older than `deleted_ms`.
pub(super) fn caught_up(
    entries: &[Entry],
    deleted_ms: u64,
    (max_bytes, segment_bytes): (u64, u64),
) -> Result<(), String> {
    let is_needed = |entry: &&Entry| {
        entry.bytes_to_end <= max_bytes + segment_bytes
            || entry.true_ms.max(entry.stamp_ms) + SKEW_MS >= deleted_ms
    };
    let Some((first, needed)) = entries.first().zip(entries.iter().find(is_needed)) else {
        return Ok(());
    };
    let spare_bytes = first.bytes_to_end - needed.bytes_to_end;
    let tolerance = max_bytes / 10 + 2 * segment_bytes;
    // The spare bytes include all of the segment in which the limit falls, and so can exceed the
    // tolerance although the log does not. `bytes_to_end` counts the open segment as full.
    let is_log_tolerated = first.bytes_to_end <= max_bytes + tolerance + segment_bytes;
    if spare_bytes <= tolerance || is_log_tolerated {
        return Ok(());
    }
    Err(format!(
        "I47: {spare_bytes} bytes from entry {} of partition {} on stay, and are older than a deleted entry",
        first.index, first.partition
    ))
}

pub(super) fn has_wrong_stamps(entries: &[Entry]) -> bool {
    let is_wrong = |entry: &Entry| entry.stamp_ms.abs_diff(entry.true_ms) > STAMP_ERROR_MS;
    entries.iter().any(is_wrong)
}

pub(super) fn is_out_of_order(entries: &[Entry]) -> bool {
    let mut newest_ms = 0;
    entries
        .chunk_by(|left, right| left.bytes_to_end == right.bytes_to_end)
        .any(|segment| {
            let times = segment.iter().map(|entry| entry.true_ms);
            let has_older = times.clone().any(|true_ms| true_ms + SKEW_MS < newest_ms);
            newest_ms = times.fold(newest_ms, u64::max);
            has_older
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(true_ms: u64, stamp_ms: u64, bytes_to_end: u64) -> Entry {
        Entry {
            stamp_ms,
            true_ms,
            bytes: 400,
            segment: 3_000 - bytes_to_end,
            bytes_to_end,
            ..Entry::default()
        }
    }

    #[test]
    fn an_older_entry_must_not_displace_a_younger_one() {
        let deleted = entry(50_000, 50_000, 900);
        for (kept, log_bytes, is_valid) in [
            (entry(10_000, 10_000, 500), 1_399, false),
            (entry(10_000, 10_000, 500), 1_400, true),
            (entry(49_000, 49_000, 500), 1_399, true),
            // A stamp in the future is an excuse only in a copy.
            (entry(10_000, 90_000, 1_300), 1_399, false),
            (entry(10_000, 90_000, 500), 1_399, true),
        ] {
            let judged = is_displaced(&deleted, &[kept], log_bytes, 1_000);
            assert_eq!(judged.is_ok(), is_valid, "{kept:?}");
        }
    }

    #[test]
    fn older_segments_must_follow_a_deleted_entry() {
        for (bytes_to_end, is_valid) in [(1_400, true), (1_401, false)] {
            let entries = [
                entry(10_000, 10_000, bytes_to_end),
                entry(10_000, 10_000, 1_000),
            ];
            assert_eq!(caught_up(&entries, 50_000, (1_000, 100)).is_ok(), is_valid);
        }
        // A young entry keeps the log above its limit. Only the bytes before it count.
        for (bytes_to_end, is_valid) in [(2_300, true), (2_301, false)] {
            let entries = [
                entry(10_000, 10_000, bytes_to_end),
                entry(50_000, 50_000, 2_000),
            ];
            assert_eq!(caught_up(&entries, 50_000, (1_000, 100)).is_ok(), is_valid);
        }
    }
}
