//! What the checks of retention know of a log entry.

use huntlog_storage::PartitionId;

/// A committed entry that has a stamp.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Entry {
    pub(super) partition: PartitionId,
    pub(super) index: u64,
    pub(super) stamp_ms: u64,
    /// The latest time that the entry names; its stamp, unless the time was in doubt.
    pub(super) latest_ms: u64,
    pub(super) true_ms: u64,
    pub(super) bytes: u64,
    pub(super) segment: u64,
    /// The size of the log from the start of the entry's segment on.
    pub(super) bytes_to_end: u64,
    pub(super) is_in_open_segment: bool,
}
