//! The limits at which the code takes another path, and which a simulated world can shrink.
//!
//! Each has the name of a constant in a `limits.rs`. The product reads it with `threshold!`, and
//! marks the other path with `crossed!`. A process runs one world, so the values are global.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Declares each threshold with the small values that a world chooses from.
macro_rules! thresholds {
    ($($name:ident: $choices:expr,)+) => {
        $(pub static $name: Threshold = Threshold::new(stringify!($name), &$choices);)+

        pub static ALL: &[&Threshold] = &[$(&$name),+];
    };
}

thresholds! {
    // The node's readers. The cache is asserted to hold the entries in flight, but only for speed.
    TAIL_CACHE_BYTES: [1, 4_096, 65_536],
    ENTRIES_KEPT_BYTES_MAX: [1],
    RECORDS_READ_BYTES_MAX: [1, 200],
    READ_RUNS_MAX: [1, 2],
    READ_MESSAGE_BYTES_TARGET: [1, 500, 4_000],
    READ_MESSAGES_AHEAD_MAX: [1],
    SHORT_STEP_BYTES_MAX: [1, 500],
    LONG_STEP_BYTES_TARGET: [1, 2_000],
    FEED_PLACES_MAX: [1, 2, 5],
    FEEDS_TESTED_MAX: [1, 2],
    PLAYER_INDEXES_BYTES_MAX: [1, 8_192, 32_768],
    PLAYER_INDEX_BUCKETS: [1, 2],
    LAST_WINDOW_OFFSETS_MIN: [1, 3, 20],
    // Twice the largest message, which is the least that the node's assertion allows.
    SUBSCRIBER_BUFFERS_BYTES_MAX: [4_608 << 10],
    RELAYED_SMALL_PAGE_BYTES_MAX: [1, 500],
    PAGE_BYTES_MAX: [1, 300],
    KEPT_VIEWS_MAX: [1, 2],
    // The node's writes, copies and deletions. An entry takes its first batch whatever its size.
    ENTRY_EVENTS_TARGET: [1, 2, 8],
    BACKUP_MESSAGE_ENTRIES_MAX: [1, 2, 16],
    STREAM_BUFFER_BYTES_MAX: [1, 200],
    COMPACT_ENTRIES_MAX: [1, 2, 16],
    RETENTION_REPLAY_SEGMENTS: [1],
    // The node's groups.
    PROGRESS_KEYS_MAX: [1, 2, 4],
    UNCONFIRMED_MAX: [1, 2],
    GROUP_REPLAYS_MAX: [1],
    GROUP_NARROW_KEYS_MAX: [1],
    LAG_RANGE_BYTES_TARGET: [1, 500],
    // The past, in the node and the state machine.
    AMENDMENT_ENTRY_EVENTS_MAX: [2, 5, 12],
    AMENDMENT_EVENTS_MAX: [1, 2, 8],
    // One event always fits, and a world's largest is a definition of a few clues.
    WHAT_IF_EVENTS_BYTES_MAX: [500],
    FOLD_READ_BYTES_MAX: [1, 500],
    CHECKPOINT_CHANGES_MIN: [1, 2, 20],
    CHECKPOINT_BYTES_MAX: [1],
    CHECKPOINTS_BYTES_MAX: [1],
    // Raft.
    REPLICATION_BYTES_MAX: [1, 1_000],
    LOG_READ_BYTES_MAX: [1, 1_000],
    PROBE_BYTES_MAX: [1],
    APPLY_QUEUED_ENTRY_BYTES_MAX: [1, 200],
    APPLY_STEP_BYTES: [1],
    // Smaller chunks would take most of a seed's time. These split a snapshot's headers too.
    SNAPSHOT_CHUNK_BYTES: [61, 1_000],
    // Storage.
    BATCH_BYTES_MAX: [1, 1_000],
    SMALL_BATCH_BYTES_MAX: [1, 200, 500],
    INDEX_BATCH_KEYS_MAX: [1, 2],
    INDEX_STEP_MAX: [1, 2],
    OPEN_SEGMENTS_MAX: [1, 2],
    // The Rust client.
    INITIAL_WINDOW_BATCHES: [1, 2],
    STREAM_QUEUE_REQUESTS: [1, 2],
    ACKS_PER_BATCH: [1],
}

pub struct Threshold {
    pub name: &'static str,
    pub choices: &'static [usize],
    shrunk: OnceLock<usize>,
    crossings: AtomicU64,
}

impl Threshold {
    const fn new(name: &'static str, choices: &'static [usize]) -> Self {
        Self {
            name,
            choices,
            shrunk: OnceLock::new(),
            crossings: AtomicU64::new(0),
        }
    }

    /// Sets the value until the process ends.
    ///
    /// # Panics
    /// When it is shrunk already.
    pub fn shrink_to(&self, value: usize) {
        self.shrunk.set(value).expect("a process runs one world");
    }

    pub fn shrunk(&self) -> Option<usize> {
        self.shrunk.get().copied()
    }

    /// Returns the shrunk value, or else the `released` one.
    pub fn or<T: TryFrom<usize>>(&self, released: T) -> T {
        let shrunk = self.shrunk().and_then(|value| value.try_into().ok());
        shrunk.unwrap_or(released)
    }

    pub fn note_crossing(&self, is_crossed: bool) {
        self.crossings.fetch_add(is_crossed.into(), Relaxed);
    }

    pub fn crossings(&self) -> u64 {
        self.crossings.load(Relaxed)
    }
}
