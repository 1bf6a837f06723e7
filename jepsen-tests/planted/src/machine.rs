//! Bugs of the state machine. It calls these functions at the places where the mistakes
//! would be made.
//!
//! Each function is named after a bug. If that bug is planted, the function corrupts
//! the value it is given, and otherwise it leaves the value alone. The clock and the
//! hash map that some bugs need are here, so that the state machine itself stays free
//! of them.

use std::collections::HashMap;
use std::time::SystemTime;

use crate::KnownBug;

/// Replaces a duplicate batch's sequence number with the session's next number, so that the
/// batch is applied again.
pub fn no_dedup(sequence: &mut u64, next: u64) {
    if KnownBug::NoDedup.is_planted() {
        *sequence = next.max(*sequence);
    }
}

/// Drops all sessions before they are written to a snapshot.
pub fn snapshot_without_sessions(sessions: &mut impl Iterator) {
    if KnownBug::SnapshotWithoutSessions.is_planted() {
        sessions.for_each(drop);
    }
}

/// Drops the sessions of a loaded snapshot.
pub fn dedup_wiped_by_restart<T>(sessions: &mut Vec<T>) {
    if KnownBug::DedupWipedByRestart.is_planted() {
        sessions.clear();
    }
}

/// Replaces the recorded revision in a duplicate's answer with the current one.
pub fn outcomes_not_recorded(revision: &mut u64, now: impl FnOnce() -> u64) {
    if KnownBug::OutcomesNotRecorded.is_planted() {
        *revision = now();
    }
}

/// Makes a fenced epoch pass for the current one.
pub fn fenced_epoch_accepted(epoch: &mut u64, current: u64) {
    if KnownBug::FencedEpochAccepted.is_planted() {
        *epoch = current.max(*epoch);
    }
}

/// Sets the sessions' idle clock to the node's own time, instead of the log's time. This
/// clock decides when sessions expire.
pub fn expiry_by_wall_clock(idle_clock_ms: &mut u64) {
    if KnownBug::ExpiryByWallClock.is_planted() {
        let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let now_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        *idle_clock_ms = now_ms.max(*idle_clock_ms);
    }
}

/// Puts the items into the order of a hash map.
pub fn hash_map_iterated<T>(items: &mut Vec<T>) {
    if KnownBug::HashMapIterated.is_planted() {
        let hashed: HashMap<usize, T> = items.drain(..).enumerate().collect();
        items.extend(hashed.into_values());
    }
}

/// Raises a treasure's limit by one winner.
pub fn claim_counted_twice(limit: &mut u32) {
    if KnownBug::ClaimCountedTwice.is_planted() {
        *limit = limit.saturating_add(1);
    }
}

/// Replaces the level in force with the highest level that the release can read.
pub fn applied_below_level(in_force: &mut u32, readable: u32) {
    if KnownBug::AppliedBelowLevel.is_planted() {
        *in_force = readable;
    }
}

/// Sets the state's level to the highest that the release can read.
pub fn level_of_the_release(in_force: &mut u32, readable: u32) {
    if KnownBug::LevelOfTheRelease.is_planted() {
        *in_force = readable;
    }
}

/// Includes the feature level in the digest as soon as the release supports doing so, whichever
/// level is in force.
pub fn digest_covers_too_early(is_covered: &mut bool, is_readable: bool) {
    if KnownBug::DigestCoversTooEarly.is_planted() {
        *is_covered |= is_readable;
    }
}

/// Makes a partition assume that it is the only one, and so owns every slot.
pub fn slot_not_checked(partitions: &mut u32) {
    if KnownBug::SlotNotChecked.is_planted() {
        *partitions = 1;
    }
}

#[cfg(all(test, not(feature = "planted-bugs")))]
mod tests {
    use super::*;

    #[test]
    fn a_build_without_bugs_changes_nothing() {
        let (mut number, mut items) = (3, vec![1, 2]);
        no_dedup(&mut number, 7);
        expiry_by_wall_clock(&mut number);
        hash_map_iterated(&mut items);
        dedup_wiped_by_restart(&mut items);
        assert_eq!((number, items), (3, vec![1, 2]));
    }
}

/// Makes an older fence pass for the current one.
pub fn fence_not_checked(fence: &mut u64, current: u64) {
    if KnownBug::FenceNotChecked.is_planted() {
        *fence = current;
    }
}

/// Drops all groups before they are written to a snapshot.
pub fn snapshot_without_groups(groups: &mut impl Iterator) {
    if KnownBug::SnapshotWithoutGroups.is_planted() {
        groups.for_each(drop);
    }
}

/// Takes a draining share from its owner at once.
pub fn granted_while_draining<T>(owner: &mut Option<T>, draining: bool) {
    if KnownBug::GrantedWhileDraining.is_planted() && draining {
        *owner = None;
    }
}

/// Lowers a group's floor to the offset of a replayed event.
pub fn replay_moves_floor(floor: &mut u64, offset: u64) {
    if KnownBug::ReplayMovesFloor.is_planted() {
        *floor = offset.min(*floor);
    }
}

/// Replaces the log's time with the node's own.
pub fn backoff_by_own_clock(time_ms: &mut u64) {
    if KnownBug::BackoffByOwnClock.is_planted() {
        let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        *time_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    }
}

/// Applies the acknowledgements of a refused batch.
pub fn acks_despite_refusal<T>(acknowledge: impl FnOnce() -> T) {
    if KnownBug::AcksDespiteRefusal.is_planted() {
        acknowledge();
    }
}

/// Drops an event's effects before they are indexed.
pub fn effects_not_indexed(effects: &mut impl Iterator) {
    if KnownBug::EffectsNotIndexed.is_planted() {
        effects.for_each(drop);
    }
}

/// Moves the time of a moment a millisecond back.
pub fn time_bound_exclusive(time_ms: &mut u64) {
    if KnownBug::TimeBoundExclusive.is_planted() {
        *time_ms = time_ms.saturating_sub(1);
    }
}

/// Drops the last of several entries that a fold reads together.
pub fn changes_one_short(indexes: &mut Vec<u64>) {
    if KnownBug::ChangesOneShort.is_planted() && indexes.len() > 1 {
        indexes.pop();
    }
}

/// Moves a checkpoint one entry back.
pub fn checkpoint_one_entry_early(next_index: &mut u64) {
    if KnownBug::CheckpointOneEntryEarly.is_planted() {
        *next_index = next_index.saturating_sub(1);
    }
}

/// Replaces the offset of a credited attempt with the credit's own.
pub fn credit_at_own_offset(offset: &mut u64, own: u64) {
    if KnownBug::CreditAtOwnOffset.is_planted() {
        *offset = own;
    }
}

/// Drops the keys that a stopping worker retains.
pub fn running_keys_given_up<T>(retained: &mut Vec<T>) {
    if KnownBug::RunningKeysGivenUp.is_planted() {
        retained.clear();
    }
}
