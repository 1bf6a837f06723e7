//! Typed errors. Each says what happened, whether the write was applied, and what to do.

use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use huntlog_ids::{LogId, PartitionId};

/// The first failure, after which the storage refuses every operation; cheap to clone.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FatalError {
    /// A file operation failed. A failed sync is never retried: the page cache may show
    /// bytes that are not on the disk.
    #[error(
        "{operation} failed on {file}: {source}; writes in flight may or may not be durable; {}, then restart the node",
        if is_full(source.kind()) { "make room on the disk" } else { "check the disk" }
    )]
    Io {
        /// The operation, such as `fdatasync`.
        operation: &'static str,
        file: String,
        #[source]
        source: Arc<io::Error>,
    },
    #[error(
        "the index is damaged ({reason}); the log is unharmed; restart the node, which rebuilds the index"
    )]
    IndexDamaged { reason: String },
    #[error(
        "the {thread} thread panicked: {reason}; writes in flight may or may not be durable; restart the node"
    )]
    Panicked {
        thread: &'static str,
        reason: String,
    },
}

impl FatalError {
    pub(crate) fn io(operation: &'static str, file: impl fmt::Display, source: io::Error) -> Self {
        FatalError::Io {
            operation,
            file: file.to_string(),
            source: Arc::new(source),
        }
    }

    pub fn is_disk_full(&self) -> bool {
        matches!(self, FatalError::Io { source, .. } if is_full(source.kind()))
    }
}

/// Names the releases that can read a directory, for the error that says this release is too
/// old.
pub(crate) fn newer(release: &str) -> String {
    match release {
        "" => "the release that wrote it, or a newer one".to_owned(),
        release => format!("release {release} or a newer one"),
    }
}

/// Whether the process or the system is out of file descriptors. A retry can succeed later.
pub(crate) fn lacks_descriptors(error: &io::Error) -> bool {
    // EMFILE and ENFILE, for which `io::ErrorKind` has no variant.
    matches!(error.raw_os_error(), Some(24 | 23))
}

pub(crate) fn is_full(kind: io::ErrorKind) -> bool {
    matches!(
        kind,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}

/// The reason an append, vote, truncation or purge did not become durable.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    #[error("the write may or may not be durable: {0}")]
    Fatal(#[from] FatalError),
    #[error("refused, nothing was written: {reason}")]
    Refused {
        /// The conflict with the log.
        reason: String,
    },
    #[error("the storage is closed; nothing was written")]
    Closed,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Fatal(#[from] FatalError),
    #[error(
        "entry {index} of partition {partition} is not kept here; kept: {kept:?}; ask another node"
    )]
    NotKept {
        partition: PartitionId,
        /// The first log index that is not kept.
        index: u64,
        kept: Vec<Range<u64>>,
    },
    #[error(
        "{file} is damaged at byte {position}: {what}; move this node's directory away and rejoin under a new node id"
    )]
    Damaged {
        file: String,
        /// The byte offset in the file.
        position: u64,
        /// The fault, and the data that is lost with it.
        what: String,
    },
    #[error("reading {file} failed: {source}")]
    Io {
        file: String,
        #[source]
        source: Arc<io::Error>,
    },
    #[error("the storage is closed")]
    Closed,
}

impl ReadError {
    /// Whether the read failed only because no file descriptor was free, so that a retry
    /// can succeed.
    pub fn lacks_descriptors(&self) -> bool {
        matches!(self, Self::Io { source, .. } if lacks_descriptors(source))
    }
}

/// The reason a data directory was not opened. Acknowledged data is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{path} is in use by another process{}; stop it, or give this node a directory of its own", holder.map(|p| format!(" (pid {p})")).unwrap_or_default())]
    Locked {
        path: String,
        /// The other process's id, if the lock file has it.
        holder: Option<u32>,
    },
    #[error(
        "{path} has data version {found}, this release reads versions up to {supported}; run {}",
        newer(release)
    )]
    Version {
        path: String,
        found: u32,
        supported: u32,
        /// The first release that reads the version found; empty when the file does not
        /// say.
        release: String,
    },
    /// Synced bytes are gone or changed.
    #[error(
        "{file} is damaged at byte {position}: {what}. Acknowledged data is missing here, so this directory must not be used again: move it away and rejoin the cluster under a new node id, or restore the file from a copy of this very directory"
    )]
    Damaged {
        file: String,
        /// The byte offset in the file.
        position: u64,
        /// The fault, and the data that is lost with it.
        what: String,
    },
    #[error("{operation} failed on {file}: {source}{}", if is_full(source.kind()) { "; make room on the disk, then start the node again" } else { "" })]
    Io {
        operation: &'static str,
        file: String,
        #[source]
        source: io::Error,
    },
    #[error(
        "this machine's clock shows a time before 1970; set it right, then start the node again; nothing was changed"
    )]
    Clock,
    #[error(
        "the index in {path} cannot be opened or rebuilt: {reason}; the log is unharmed; check the disk, then restart the node"
    )]
    Index { path: String, reason: String },
}

impl OpenError {
    /// Whether a retry is useless, because the fault lies in the directory itself.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Version { .. })
    }

    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_full(source.kind()))
    }

    pub(crate) fn io(operation: &'static str, file: impl fmt::Display, source: io::Error) -> Self {
        OpenError::Io {
            operation,
            file: file.to_string(),
            source,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "this directory belongs to {field} {found}, not {asked}; nothing was written; use this node's own directory"
    )]
    Foreign {
        field: &'static str,
        found: String,
        asked: String,
    },
    #[error("the identity takes {size_bytes} bytes, more than {limit_bytes}; nothing was written")]
    TooLarge {
        size_bytes: usize,
        limit_bytes: usize,
    },
    #[error("writing {file} failed: {source}; the identity file is unchanged")]
    Io {
        file: String,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Fatal(#[from] FatalError),
}

/// The reason a snapshot could not be written, received or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file operation failed; no snapshot became visible.
    #[error(
        "{operation} failed on {file}: {source}; the snapshot is not in use; the log is unharmed"
    )]
    Io {
        operation: &'static str,
        file: String,
        #[source]
        source: io::Error,
    },
    #[error(
        "the snapshot {file} is damaged at byte {position}: {what}; use an older one, or another node's"
    )]
    Damaged {
        file: String,
        /// The byte offset in the file.
        position: u64,
        what: String,
    },
    #[error("the snapshot {file} is of partition {found}, not {asked}")]
    WrongPartition {
        file: String,
        found: PartitionId,
        asked: PartitionId,
    },
    #[error(
        "the snapshot's meta takes {size_bytes} bytes, more than {limit_bytes}; nothing was written"
    )]
    MetaTooLarge {
        size_bytes: usize,
        limit_bytes: usize,
    },
    #[error("the log of partition {partition} ends before {last}, so the snapshot was dropped")]
    AheadOfLog { partition: PartitionId, last: LogId },
    #[error("the snapshot {file} is gone; ask for the newest again")]
    Gone { file: String },
    #[error(transparent)]
    Fatal(#[from] FatalError),
}

impl SnapshotError {
    pub(crate) fn io(operation: &'static str, file: impl fmt::Display, source: io::Error) -> Self {
        SnapshotError::Io {
            operation,
            file: file.to_string(),
            source,
        }
    }

    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_full(source.kind()))
    }
}

pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    if let Some(message) = panic.downcast_ref::<&str>() {
        (*message).to_owned()
    } else if let Some(message) = panic.downcast_ref::<String>() {
        message.clone()
    } else {
        "no message".to_owned()
    }
}
