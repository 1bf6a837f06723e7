//! Options for opening a storage, and its metrics and reports.

use crate::data_version::FIRST_DATA_VERSION;
use crate::error::FatalError;
use crate::limits::{QUEUE_BYTES_MAX, UNINDEXED_BYTES_MAX};
use std::sync::Arc;
use std::time::Duration;

/// A hook for the progress of long opening steps. Its arguments are the step, the amount
/// done and the total. The amounts are in bytes, or in segments for [`OpenStep::Verify`].
pub(crate) type ProgressHook = Arc<dyn Fn(OpenStep, u64, u64) + Send + Sync>;
/// A hook that is called once, with the first fatal error.
pub(crate) type FatalHook = Arc<dyn Fn(&FatalError) + Send + Sync>;
/// A hook that is called when work is queued in a storage without threads; see
/// [`crate::Storage::step`].
pub(crate) type WakeHook = Arc<dyn Fn() + Send + Sync>;

/// A step of opening that can take more than a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenStep {
    /// Checking the frames after the last checkpoint.
    Verify,
    /// Bringing the index up to date from its cursor.
    Replay,
    /// Rebuilding the index from all segments.
    Rebuild,
}

/// Options for opening a storage. The defaults are meant for production.
#[derive(Clone)]
pub struct Options {
    /// Size at which a segment is sealed, in bytes.
    pub segment_bytes: u64,
    /// Memory for the newest entries of all partitions together, in bytes. Entries that are
    /// not yet durable and indexed stay in memory even beyond this limit.
    pub tail_bytes: usize,
    /// The bytes that may wait for the disk; above it, `PartitionLog::when_room` waits.
    pub queue_bytes: usize,
    /// The bytes of entries and records that may wait for the index; above it, adding more blocks.
    pub unindexed_bytes: usize,
    /// Size of the reserve file in bytes. On a full disk, a start deletes that file to make
    /// room.
    pub reserve_bytes: u64,
    /// Size of the index's page cache, measured in bytes on disk; in memory, the pages take
    /// more.
    pub index_cache_bytes: u64,
    /// The newest data version that can be opened. Directories with a higher one belong to
    /// a later release.
    pub data_version_max: u32,
    /// Receiver of counts and latencies.
    pub metrics: Arc<dyn Metrics>,
    /// Hook for the first fatal error, called on the thread that met it.
    pub on_fatal: Option<FatalHook>,
    pub on_progress: Option<ProgressHook>,
    /// Hook for a storage without threads, called when [`crate::Storage::step`] has new
    /// work.
    pub on_queued: Option<WakeHook>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            tail_bytes: 32 << 20,
            queue_bytes: QUEUE_BYTES_MAX,
            unindexed_bytes: UNINDEXED_BYTES_MAX,
            reserve_bytes: 8 << 20,
            // Entries are read from the segments. The index is read mostly in ascending
            // order, so a page is rarely needed again. In measurements, a larger cache cost
            // memory and made nothing faster.
            index_cache_bytes: 16 << 20,
            data_version_max: FIRST_DATA_VERSION,
            metrics: Arc::new(NoMetrics),
            on_fatal: None,
            on_progress: None,
            on_queued: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchStats {
    /// All frames in the batch: entries, votes, truncations, purges and releases.
    pub frames: usize,
    pub bytes: u64,
    pub sync: Duration,
    /// Number of operations that stayed in the queue after the batch was taken.
    pub queued: usize,
}

/// A receiver of metrics. Every method must return quickly, since the storage waits for it.
pub trait Metrics: Send + Sync {
    fn batch_synced(&self, stats: &BatchStats) {
        let _ = stats;
    }
    /// Records that a segment was sealed and the next one created.
    fn segment_begun(&self) {}
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NoMetrics;
impl Metrics for NoMetrics {}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenReport {
    /// Whether the directory had no log before.
    pub fresh: bool,
    /// The torn tail that was cut off, if there was one.
    pub cut: Option<TailCut>,
    /// Number of frames at the log's end that may not have been synced, and so were written
    /// again to a fresh segment.
    pub frames_rewritten: usize,
    pub index: IndexReport,
    pub segments: usize,
    pub log_bytes: u64,
    pub took: Duration,
}

/// A torn tail: the bytes after the last complete frame. None of them was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TailCut {
    pub file: String,
    /// The byte offset of the cut.
    pub position: u64,
    /// The fault at that offset.
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexReport {
    /// The index was brought up to date from its cursor.
    Replayed {
        /// Number of frames that the index had not seen.
        frames: usize,
    },
    /// The index was rebuilt from the segments; derived records are gone and must be
    /// derived again.
    Rebuilt { reason: String, frames: usize },
}
