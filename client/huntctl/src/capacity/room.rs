//! The memory and the disk with which a node stays below [`Shortage::Low`], at which it warns.

use huntlog_validation::room::{MEMORY_BYTES_MIN, Shortage};

use super::model::bisect;

const MIB: f64 = 1_048_576.0;
/// The memory that a node has in use apart from its state and its caches.
const BASE_BYTES: f64 = 16.0 * MIB;
/// A size above that of any machine, at which the levels' sums still fit into 64 bits.
const SIZE_BYTES_MAX: f64 = 1e18;

/// Returns the least memory of a node whose state takes `state_bytes`.
pub(super) fn memory_needed(state_bytes: f64) -> f64 {
    least_size(state_bytes, memory_for_state).max(MEMORY_BYTES_MIN as f64)
}

/// Returns the least disk for a log and an index of `log_bytes`.
pub(super) fn disk_needed(log_bytes: f64, snapshot_bytes: f64) -> f64 {
    let room = |disk_bytes| disk_for_log(disk_bytes, snapshot_bytes);
    least_size(log_bytes, room)
}

/// Returns the memory that is left for the state once the caches are full.
fn memory_for_state(memory_bytes: f64) -> f64 {
    let usable_bytes = Shortage::Low.used_memory_bytes(whole(memory_bytes)) as f64;
    let newest_entries_bytes = (memory_bytes / 32.0).min(24.0 * MIB);
    let player_indexes_bytes = (memory_bytes / 8.0).min(256.0 * MIB);
    usable_bytes - BASE_BYTES - newest_entries_bytes - player_indexes_bytes
}

/// Returns the space that is left for the log and its index. It is negative on too small a disk.
pub(super) fn disk_for_log(disk_bytes: f64, snapshot_bytes: f64) -> f64 {
    let free_bytes = Shortage::Low.free_disk_bytes(whole(disk_bytes), whole(snapshot_bytes));
    disk_bytes - free_bytes as f64 - snapshot_bytes
}

/// Returns the least size whose `room`, which grows with the size, is `wanted_bytes`.
fn least_size(wanted_bytes: f64, room: impl Fn(f64) -> f64) -> f64 {
    let is_too_small = |size| room(size) < wanted_bytes;
    // The precision of a bisection depends on its upper end.
    let mut most = MIB;
    while most < SIZE_BYTES_MAX && is_too_small(most) {
        most *= 2.0;
    }
    bisect(most, is_too_small)
}

#[expect(clippy::cast_possible_truncation, reason = "the value is in range")]
fn whole(bytes: f64) -> u64 {
    bytes.min(SIZE_BYTES_MAX) as u64
}
