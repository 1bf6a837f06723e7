//! The limits of this crate; their relations are checked at compile time.

use std::time::Duration;

pub const ENTRY_BYTES_MAX: usize = 16 << 20;
/// Largest body of one batch that the writer gathers; a larger entry gets a batch of its
/// own.
pub const BATCH_BYTES_MAX: usize = 4 << 20;
/// Largest batch ahead of which zeros are written. Larger ones bypass the page cache, where they can.
pub(crate) const SMALL_BATCH_BYTES_MAX: usize = 32 << 10;
/// The default of [`crate::Options::queue_bytes`].
pub const QUEUE_BYTES_MAX: usize = 128 << 20;
/// Limit on the entries that wait for the index; above it, the writer pauses.
pub(crate) const UNINDEXED_ENTRIES_MAX: usize = 64 << 10;
/// The default of [`crate::Options::unindexed_bytes`].
pub const UNINDEXED_BYTES_MAX: usize = 256 << 20;
/// Number of keys changed in one atomic step of the index. Readers wait during each step, so
/// steps must be short.
pub(crate) const INDEX_BATCH_KEYS_MAX: usize = 512;
/// Maximum number of entry changes that the indexer takes from its queue in one step. The same
/// limit applies to records.
pub(crate) const INDEX_STEP_MAX: usize = 4096;
/// Number of consecutive log indexes that share a block of the index. It is part of the format.
pub(crate) const BLOCK_ENTRIES: u64 = 64;
/// Largest derived record that is stored in a block. A page of sled has up to 20 values, and must
/// stay below 1 MiB, or sled would move it to a file that is never synced.
pub(crate) const BLOCK_RECORD_BYTES_MAX: usize = 512;
/// Bytes that one step of the index's maintenance reads, give or take one value.
pub(crate) const MAINTENANCE_STEP_BYTES: usize = 512 << 10;
/// Size below which the index's file is not worth shrinking: four of sled's segments.
pub(crate) const INDEX_SHRINK_BYTES_MIN: u64 = 16 << 20;
/// Size of one chunk of a derived record, in bytes. Each chunk has its own key.
pub(crate) const RECORD_CHUNK_BYTES: usize = 16 << 10;
pub const RECORD_BYTES_MAX: usize = 64 << 20;
pub const OPEN_SEGMENTS_MAX: usize = 64;
/// Bytes read from a segment in one go when neighbouring entries are asked for.
pub(crate) const READ_AHEAD_BYTES: usize = 1 << 20;
pub const SCRUB_STEP_BYTES: u64 = 256 << 10;
/// Number of runs (consecutive entries of one leader in one term) remembered per partition.
/// Runs in the live log are kept even beyond this limit. Once a run is forgotten, reads no
/// longer check the leader of its entries.
pub const RUNS_MAX: usize = 4096;
/// Ranges of history kept per partition; beyond that, the oldest range is forgotten.
pub(crate) const HISTORY_RANGES_MAX: usize = 64;
/// Number of older snapshots that are kept, at intervals. The newest two
/// snapshots, and any that are needed to replay the kept history, are kept in addition.
pub(crate) const SNAPSHOT_SERIES_MAX: usize = 16;
pub(crate) const SNAPSHOT_META_BYTES_MAX: usize = 16 << 20;
/// Bytes between syncs of a snapshot that is being written. The log's fdatasync waits for a
/// running sync of the snapshot, so those syncs must be short.
pub(crate) const SNAPSHOT_SYNC_BYTES: u64 = 1 << 20;
/// Disk space that must stay free for the log. A snapshot that would leave less is abandoned.
pub(crate) const SNAPSHOT_ROOM_LEFT_BYTES: u64 = 16 << 20;
/// The ratio of the free disk space to the most that a new segment sets aside.
pub(crate) const FREE_PER_RESERVED_BYTE_MIN: u64 = 8;
/// Number of removed files that can wait to be freed step by step; any more are freed at
/// once. This is a terabyte of segments.
pub(crate) const REMOVED_FILES_MAX: usize = 16 << 10;
pub(crate) const SNAPSHOT_BLOCK_BYTES: usize = 256 << 10;
/// Pause between attempts to open an indispensable file while no file descriptor is free.
pub const DESCRIPTOR_PAUSE: Duration = Duration::from_millis(100);
pub(crate) const IDENTITY_BYTES_MAX: usize = 4 << 20;

const _: () = assert!(ENTRY_BYTES_MAX + 2 * BATCH_BYTES_MAX < u32::MAX as usize);
const _: () = assert!(QUEUE_BYTES_MAX > ENTRY_BYTES_MAX + BATCH_BYTES_MAX);
const _: () = assert!(SNAPSHOT_ROOM_LEFT_BYTES > SNAPSHOT_SYNC_BYTES + BATCH_BYTES_MAX as u64);
const _: () = assert!(RECORD_BYTES_MAX / RECORD_CHUNK_BYTES < u16::MAX as usize);
const _: () = assert!(20 * BLOCK_ENTRIES * (BLOCK_RECORD_BYTES_MAX as u64 + 2) < 1 << 20);
