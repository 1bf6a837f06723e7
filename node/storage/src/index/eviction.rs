//! Extra lookups that make sled enforce the limit of its cache.
//!
//! sled evicts from each of its 256 shards only at every 64th access to that shard. A sparse read
//! touches each page once, so 16,384 pages could escape the limit. A shard always keeps its last
//! page, so pages above 64 KiB can still exceed a cache of 16 MiB, by a bounded amount.

use std::sync::atomic::{AtomicU32, Ordering};

/// The accesses to a shard after which sled evicts from it.
const SHARD_ACCESSES: usize = 64;
/// Size of a value below which its page is too small to matter.
const SMALL_VALUE_BYTES: usize = 256;
/// Bytes for each extra access in a scan or a write. sled then evicts after 64 KiB of a shard.
const BYTES_PER_ACCESS: usize = 1 << 10;

#[derive(Default)]
pub(super) struct Eviction {
    /// Hashes of recently read keys, so that a reader pays once for a block, not for each entry.
    recent: [AtomicU32; 32],
}

impl Eviction {
    /// Makes room for a page that may have been loaded for this one value.
    pub(super) fn after_lookup(&self, db: &sled::Db, key: &[u8], bytes: usize) -> sled::Result<()> {
        let hash = crc32c::crc32c(key);
        let slot = &self.recent[hash as usize % self.recent.len()];
        if bytes < SMALL_VALUE_BYTES || slot.swap(hash, Ordering::Relaxed) == hash {
            return Ok(());
        }
        access(db, key, SHARD_ACCESSES)
    }
}

/// Accounts for `bytes` of the page of `key`, which were scanned or written.
pub(super) fn charge(db: &sled::Db, key: &[u8], bytes: usize) -> sled::Result<()> {
    access(db, key, SHARD_ACCESSES.min(bytes / BYTES_PER_ACCESS))
}

fn access(db: &sled::Db, key: &[u8], times: usize) -> sled::Result<()> {
    (0..times).try_for_each(|_| db.get(key).map(drop))
}
