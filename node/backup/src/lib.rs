//! Backups: each partition's committed log, as `AdminService.ReadLog` streams it, in a directory.
//!
//! | file | contents |
//! |---|---|
//! | `backup.json` | the manifest: the cluster, and the size and checksum of every other file |
//! | `backup.spare.json` | the manifest at the end of the last run, in case the other is lost |
//! | `verification` | the result of the last full verification: `passed`, or the fault |
//! | `pP-N.snapshot` | piece N of the state at which partition P's retained log starts, if retention has deleted its beginning |
//! | `pP-N.segment` | the next entries of partition P, as a `huntlog.v1.LogEntries` message |
//!
//! A file is synced before the manifest names it, and never changes afterwards. The manifest is
//! replaced atomically. So a run can be interrupted anywhere, and the directory can be read during
//! one. A copy made during a run must take the manifests before it lists the other files. There is no
//! index.

// Only `copy` uses the code that changes a backup.
#![cfg_attr(not(feature = "copy"), allow(dead_code, unused_imports))]

#[cfg(feature = "copy")]
pub mod copy;
mod directory;
pub mod generations;
mod manifest;

use std::io;
use std::path::Path;

use bytes::Bytes;
use huntlog_ids::{LogId, NodeId};
use huntlog_proto::v1::{EntryId, KnownDigest};

pub use directory::Directory;
pub(crate) use manifest::Checkpoint;
pub use manifest::{FileKind, Head, MANIFEST, Manifest};

/// The place where a backup's files are: a [`Directory`], or memory in the simulation.
pub trait BackupStore: Send + Sync {
    /// Returns a file's full name, for messages.
    fn path(&self, name: &str) -> String;
    fn size(&self, name: &str) -> io::Result<u64>;
    fn read(&self, name: &str) -> io::Result<Bytes>;
    /// Creates or replaces a file, atomically and durably.
    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
}

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{file} is damaged: {what}; replace it from a copy, or use another backup")]
    Damaged { file: String, what: String },
    #[error("{file} has backup format {format}, which release {release} wrote; use that release")]
    Format {
        file: String,
        format: u32,
        release: String,
    },
    #[error("{dir} {why}")]
    Unusable {
        dir: String,
        /// The cause, and what to do.
        why: String,
    },
    #[error("{operation} {file} failed: {source}")]
    Io {
        operation: &'static str,
        file: String,
        source: io::Error,
    },
}

impl FileError {
    fn io(operation: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io {
            operation,
            file: path.display().to_string(),
            source,
        }
    }
}

/// Converts a log id to its form on the wire and in segments.
#[must_use]
pub fn entry_id(id: LogId) -> EntryId {
    EntryId {
        term: id.term,
        node_id: id.node_id.0,
        log_index: id.index,
    }
}

/// Reverses [`entry_id`].
#[must_use]
pub fn log_id(id: EntryId) -> LogId {
    LogId {
        term: id.term,
        node_id: NodeId(id.node_id),
        index: id.log_index,
    }
}

/// Converts the digest after an entry to its form in a request.
#[must_use]
pub fn known_digest(log_index: u64, digest: [u8; 16]) -> KnownDigest {
    let half = |at: usize| u64::from_be_bytes(std::array::from_fn(|byte| digest[at + byte]));
    KnownDigest {
        log_index,
        high: half(0),
        low: half(8),
    }
}

/// Returns words such as "partition 1" or "partitions 1, 4", for messages.
#[must_use]
pub fn name_partitions(partitions: &[u32]) -> String {
    let numbers = Vec::from_iter(partitions.iter().map(u32::to_string));
    let plural = if numbers.len() == 1 { "" } else { "s" };
    format!("partition{plural} {}", numbers.join(", "))
}
