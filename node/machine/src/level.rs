//! Feature levels, which decide what a log may hold and how it is applied.
//!
//! The level in force is part of the replicated state. A log begins at level 1, and only
//! a command in it raises the level, so that every replica switches at the same entry,
//! whatever release it runs. Until a level is in force, the log is applied exactly as the
//! releases before that level applied it.
//!
//! Any change to the decisions, records or digests of apply needs a new level: the next
//! number, a release in [`RELEASES`], and a row in `docs/internals/formats.md`, which lists
//! all that each level adds.

use std::fmt;

/// The first release that reads each level, from level 1 on.
const RELEASES: [&str; 14] = [
    "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0",
    "0.11.0", "0.12.0", "0.15.0", "0.16.0",
];

/// The level of an empty log.
pub const FIRST_LEVEL: u32 = 1;

pub const LATEST_LEVEL: u32 = 14;

/// The lowest level at which this release serves. It still replays the levels below.
pub const LOWEST_SERVED_LEVEL: u32 = LevelRange::SUPPORTED.lowest_served();

const _: () = assert!(RELEASES.len() == LATEST_LEVEL as usize);

/// Adds the command that raises the level, announcements, and snapshot version 2.
pub(crate) const LEVEL_VERSIONING: u32 = 2;

/// Adds size limits on texts, definitions and an entry's results.
pub const LEVEL_RESULT_LIMITS: u32 = 3;

/// Adds the comparison of answers by case folding.
pub(crate) const LEVEL_CASE_FOLDING: u32 = 3;

/// Adds the leader's checks of ids and texts. A batch that they change carries the hash of its
/// level 2 encoding, so that retries match across the upgrade.
pub const LEVEL_INPUT_CHECKS: u32 = 3;

/// Adds the command that sets the number of partitions.
pub const LEVEL_PARTITIONS: u32 = 4;

/// Adds consumer groups, and the indexes of topics and of each hunt's changes.
pub(crate) const LEVEL_GROUPS: u32 = 5;

/// Adds the first rulings, lockouts, unlocking by time and by count, and state revisions.
pub const LEVEL_RULINGS: u32 = 6;

/// Adds stopping workers, unavailable keys, and the handling of lost events and rejected effects.
pub(crate) const LEVEL_GROUP_CONTROLS: u32 = 7;

/// Adds the rules for ties, ranks and limited places, negative points, and exact answers.
pub(crate) const LEVEL_RANKS: u32 = 8;

/// Adds the rulings that reinstate a player, or correct progress, treasures, times or definitions.
pub(crate) const LEVEL_CORRECTIONS: u32 = 8;

/// Adds the fork that ends a restored log, and the time of the last backup.
pub(crate) const LEVEL_FORKS: u32 = 9;

/// Adds pools, and the reservation of their names.
pub(crate) const LEVEL_POOLS: u32 = 10;

/// Adds the placement table, and the entries that a dormant replica copies to a later segment.
pub const LEVEL_PLACEMENT: u32 = 10;

/// Adds batches with idempotency keys.
pub const LEVEL_KEYS: u32 = 11;

/// Adds changes of a whole definition after the opening, new names, and the reopening of a hunt.
pub(crate) const LEVEL_AMENDMENTS: u32 = 11;

/// Adds the erasure of players, the deletion of hunts, and blanked batches.
pub const LEVEL_ERASURE: u32 = 11;

/// Adds idempotency keys with a short window, and the reserve of keys for play and for organisers.
pub const LEVEL_KEY_WINDOWS: u32 = 12;

/// Drops the results of batches as soon as no retry can reach them.
pub(crate) const LEVEL_REACHABLE_RESULTS: u32 = 12;

/// Asks for no further compaction after a ruling without text on a player who is erased already.
pub(crate) const LEVEL_REPEATED_ERASURES: u32 = 12;

/// Adds the effects of corrections: locked clues, revoked solves and wins, and reassessed players.
pub(crate) const LEVEL_CORRECTION_EFFECTS: u32 = 12;

/// Adds the comparison of answers in which signs count.
pub(crate) const LEVEL_SIGNS: u32 = 13;

/// Lets a finished hunt accept `Custom` events.
pub(crate) const LEVEL_LATE_CUSTOM: u32 = 13;

/// Adds the events at the beginning and the end of an amendment, and the effect of a lost treasure.
pub(crate) const LEVEL_RECORDED_AMENDMENTS: u32 = 13;

/// Adds metadata, hunts without clues, the fingerprints of sessions, and the index and filter of custom types.
pub(crate) const LEVEL_EVENT_LOG: u32 = 13;

/// Adds the command that evicts idle sessions.
pub(crate) const LEVEL_EVICTION: u32 = 14;

/// Raises the limits on hunts and their ids, and stores the indexes of entries as runs in snapshots.
pub(crate) const LEVEL_STREAMS: u32 = 14;

/// Adds atomic batches, and lets an idempotency key name a request: a refusal no longer uses it up.
pub const LEVEL_CONDITIONS: u32 = 14;

/// Keeps a session with a fingerprint for ever, and counts its rejected events.
pub(crate) const LEVEL_LOADS: u32 = 14;

/// Refuses a late copy of an opening that another one has superseded.
pub(crate) const LEVEL_SUPERSEDED_NONCES: u32 = 14;

/// Adds the latest time of an entry that was stamped while the time was in doubt.
pub const LEVEL_DOUBT: u32 = 14;

/// Adds the comparison of answers that keeps the groups of digits apart.
pub(crate) const LEVEL_DIGIT_GROUPS: u32 = 14;

/// Records that an amendment came from a file, and ranks solves and claims without those that an
/// amendment has revoked.
pub(crate) const LEVEL_AMENDED_FILES: u32 = 14;

/// Filters select hunts by the prefixes of their ids.
pub const LEVEL_PREFIXES: u32 = 14;

/// Every node reads the cursors that carry a time, the ends of a read, or a summary of freezes.
pub const LEVEL_CURSORS: u32 = 14;

/// Returns the first release that reads `level`; `None` when this release does not know
/// the level.
#[must_use]
pub fn release_of(level: u32) -> Option<&'static str> {
    let position = usize::try_from(level.checked_sub(FIRST_LEVEL)?).ok()?;
    RELEASES.get(position).copied()
}

/// A range of levels that a release reads, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelRange {
    pub min: u32,
    pub max: u32,
}

impl LevelRange {
    /// The levels that this release reads.
    pub const SUPPORTED: Self = Self {
        min: FIRST_LEVEL,
        max: LATEST_LEVEL,
    };

    /// Returns the lowest level at which the release serves: the one before its newest, which a
    /// rolling upgrade needs.
    #[must_use]
    pub const fn lowest_served(self) -> u32 {
        self.max.saturating_sub(1)
    }

    /// Returns whether a log at `level` can be read.
    #[must_use]
    pub fn contains(self, level: u32) -> bool {
        (self.min..=self.max).contains(&level)
    }
}

impl Default for LevelRange {
    fn default() -> Self {
        Self::SUPPORTED
    }
}

/// Formats the range as `1 to 2`, or as `1` where there is only one level.
impl fmt::Display for LevelRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { min, max } = self;
        match min == max {
            true => write!(f, "{min}"),
            false => write!(f, "{min} to {max}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_supported_level_names_its_release() {
        for level in LevelRange::SUPPORTED.min..=LevelRange::SUPPORTED.max {
            assert!(release_of(level).is_some(), "{level}");
        }
        assert_eq!(release_of(0), None);
        assert_eq!(release_of(LATEST_LEVEL + 1), None);
        // The newest level came with this release, or with an earlier one.
        let parts = |release: &str| -> Vec<u32> {
            let parts = release
                .split('.')
                .map(|part| part.parse().expect("a number"));
            parts.collect()
        };
        let newest = release_of(LATEST_LEVEL).expect("known");
        assert!(parts(newest) <= parts(env!("CARGO_PKG_VERSION")));
    }

    /// Level numbers are assigned in the table of formats, so the code must agree with it.
    #[test]
    fn the_formats_page_lists_every_level() {
        let document = include_str!("../../../docs/internals/formats.md");
        let rows = document.lines();
        let row = rows
            .into_iter()
            .find(|row| row.starts_with("| feature level,"));
        let row = row.expect("the table of numbers has a row of levels");
        for level in FIRST_LEVEL..=LATEST_LEVEL {
            let release = release_of(level).expect("known");
            assert!(row.contains(&format!("{level} since {release}")), "{row}");
        }
    }

    #[test]
    fn a_level_range_displays_as_text() {
        assert_eq!(LevelRange { min: 1, max: 3 }.to_string(), "1 to 3");
        assert_eq!(LevelRange { min: 1, max: 1 }.to_string(), "1");
    }
}
