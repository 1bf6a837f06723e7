//! I50: retention by age deletes no entry early because a clock was briefly wrong, and an idle log
//! still expires. No world keeps a quorum's clocks wrong for as long as the age limit.

use std::collections::BTreeSet;

use super::stamped_entry::Entry;
use super::true_stamps::STAMP_SKEW_MS;

/// Returns whether a limit of `max_age_ms`, or of 0 for none, lets `entry` go at the true time `now_ms`.
pub(super) fn is_old_enough(entry: &Entry, max_age_ms: u64, now_ms: u64) -> bool {
    // I50 excepts an entry that was stamped too early without a doubt. I49 judges whether a wrong
    // quorum explains that.
    let from_ms = entry.true_ms.min(entry.latest_ms);
    max_age_ms > 0 && from_ms + max_age_ms <= now_ms + STAMP_SKEW_MS
}

pub(super) fn too_early(deleted: &Entry, now_ms: u64) -> String {
    format!(
        "I50: entry {} of partition {} is deleted at the age of {} ms",
        deleted.index,
        deleted.partition,
        now_ms.saturating_sub(deleted.true_ms)
    )
}

/// Checks that no entry is left in a closed segment, except in a log that was ahead at `idle_from_ms`.
pub(super) fn expired(entries: &[Entry], idle_from_ms: u64) -> Result<(), String> {
    let ahead = entries.iter().filter(|entry| entry.stamp_ms > idle_from_ms);
    let ahead: BTreeSet<_> = ahead.map(|entry| entry.partition).collect();
    let stays = |entry: &&Entry| !entry.is_in_open_segment && !ahead.contains(&entry.partition);
    entries.iter().find(stays).map_or(Ok(()), |entry| {
        Err(format!(
            "I50: entry {} of the idle partition {} does not expire",
            entry.index, entry.partition
        ))
    })
}
