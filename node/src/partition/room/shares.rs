//! The shares of a node's memory that its buffers and caches get.

use crate::limits;

const MIB: usize = 1 << 20;

/// The budgets of one node, most of them in bytes. Each is a fraction of the node's memory. It is at least what
/// the largest message needs, and at most its limit in [`limits`], beyond which it would not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shares {
    /// Appends in flight.
    pub(crate) appends: usize,
    /// Large messages that are arriving, or wait for their conversion.
    pub(crate) arriving: usize,
    /// Entries that a follower has received and not synced.
    pub(crate) replication: usize,
    /// Entries that wait for the disk.
    pub(crate) write_queue: usize,
    /// Entries and records that wait for the index.
    pub(crate) unindexed: usize,
    /// The pages of the storage's index.
    pub(crate) index_cache: usize,
    /// Each of the two caches of the newest entries.
    pub(crate) tail: usize,
    /// Entries that readers keep from one message to the next.
    pub(crate) entries_kept: usize,
    pub(crate) read_messages: usize,
    pub(crate) subscriber_messages: usize,
    /// Unread responses other than pages of events.
    pub(crate) responses: usize,
    pub(crate) player_indexes: usize,
    /// The places of each player's newest events.
    pub(crate) player_places: usize,
    /// Events that groups read ahead.
    pub(crate) look_ahead: usize,
    /// The most threads of a runtime. Each can hold a decoded request.
    pub(crate) threads: usize,
    /// The number of large batches that are converted at once, beside those threads. As many
    /// requests can have an [`Expansion`](super::Expansion).
    pub(crate) long_conversions: usize,
}

impl Shares {
    /// Divides `memory_bytes`. If the memory is unknown, every budget has its greatest size.
    pub(crate) fn of(memory_bytes: Option<u64>) -> Self {
        let memory_bytes = memory_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        let memory_bytes = memory_bytes.unwrap_or(usize::MAX);
        let share = |divisor: usize, least: usize, most: usize| {
            let fraction = memory_bytes / divisor;
            fraction.max(least).min(most)
        };
        let messages = |most| share(32, limits::MESSAGE_BUDGET_BYTES_MIN, most);
        let replication = messages(limits::REPLICATION_IN_FLIGHT_BYTES_PER_NODE_MAX);
        Self {
            appends: messages(limits::IN_FLIGHT_BYTES_MAX),
            arriving: messages(limits::ARRIVING_BYTES_MAX),
            replication,
            // A full queue stalls Raft, so replication must not be able to fill it.
            write_queue: 2 * replication,
            unindexed: share(16, 16 * MIB, huntlog_storage::limits::UNINDEXED_BYTES_MAX),
            index_cache: share(128, 2 * MIB, limits::INDEX_CACHE_BYTES_MAX),
            tail: share(32, 4 * MIB, threshold!(TAIL_CACHE_BYTES)),
            entries_kept: share(64, 2 * MIB, threshold!(ENTRIES_KEPT_BYTES_MAX)),
            read_messages: messages(limits::READ_BUFFERS_BYTES_MAX),
            subscriber_messages: messages(threshold!(SUBSCRIBER_BUFFERS_BYTES_MAX)),
            responses: messages(limits::UNSENT_BYTES_MAX),
            player_indexes: share(8, MIB, threshold!(PLAYER_INDEXES_BYTES_MAX)),
            player_places: share(16, MIB, limits::PLAYER_PLACES_BYTES_MAX),
            look_ahead: share(32, 4 * MIB, limits::LOOK_AHEAD_NODE_BYTES_MAX),
            threads: share(limits::MEMORY_PER_THREAD_BYTES, 2, usize::MAX),
            long_conversions: share(
                2 * limits::MEMORY_PER_THREAD_BYTES,
                1,
                limits::LONG_CONVERSIONS_MAX,
            ),
        }
    }
}

impl Default for Shares {
    fn default() -> Self {
        Self::of(None)
    }
}
