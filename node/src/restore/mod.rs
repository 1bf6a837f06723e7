//! Restoring: the data directories of a new cluster, from backups and stopped nodes.
//!
//! The log is replayed twice. [`plan`] verifies the sources and finds each partition's cut, and
//! [`write`] stores the log through the cut, followed by a fork. Both run the state machine, so a source
//! that verifies can be restored. The node that starts on the result forms the cluster
//! (`cluster::finish_restoring`), and Raft copies the log to the others. With a [`Placement`], each
//! node writes its own share instead.

mod candidate;
mod erasures;
mod placed;
mod plan;
mod source;
mod traces;
mod write;

use std::time::{SystemTime, UNIX_EPOCH};

use huntlog_backup::FileError;
use huntlog_machine::{ApplyError, LevelRange, Limits, RestoreError as SnapshotFault};
use huntlog_raft::{EntryFormatError, MachineRules};
use huntlog_storage::{FatalError, IdentityError, ReadError, SnapshotError};

pub(crate) use erasures::Erasure;
pub(crate) use placed::Placement;
pub use plan::{Goal, plan};
pub(crate) use plan::{PartitionPlan, Plan};
pub(crate) use source::DirectorySource;
pub(crate) use source::last_members;
pub use source::{BackupSource, Source};
pub use write::write;

use crate::config::Config;
use crate::partition::time_in_words;

#[derive(Clone, Copy)]
pub struct Replay<'a> {
    pub limits: &'a Limits,
    /// The new node's configuration, which supplies `raft.ignore_digests_through`.
    pub config: Option<&'a Config>,
    /// Called with the size of the entries that were just replayed.
    pub progress: &'a dyn Fn(u64),
}

impl Replay<'_> {
    fn rules(&self, partition: u32) -> MachineRules {
        MachineRules {
            limits: self.limits.clone(),
            ignore_digests_through: self
                .config
                .map_or(0, |it| it.raft.ignored_digests(partition)),
            levels: LevelRange::SUPPORTED,
        }
    }
}

fn now_us() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(now.unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}

/// The reason why a source does not verify, or a restore did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Backup(#[from] FileError),
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The sources lack something, or contradict each other.
    #[error("{0}")]
    Incomplete(String),
    /// The snapshot at the start of a partition does not restore.
    #[error("partition {0}: {1}")]
    Snapshot(u32, #[source] SnapshotFault),
    /// An entry is of a later release.
    #[error(transparent)]
    Format(#[from] EntryFormatError),
    #[error("partition {0}: {1}")]
    Apply(u32, #[source] ApplyError),
    #[error(
        "partition {partition}: the replay does not reach digest {digest} at log index {log_index}; keep the source, and use another"
    )]
    Digest {
        partition: u32,
        log_index: u64,
        digest: String,
    },
    #[error(
        "--to-time is outside the source, which covers {} to {}; name a time in that range, or leave --to-time out to restore everything",
        time_in_words(*.from_ms), time_in_words(*.to_ms)
    )]
    Time {
        /// The earliest time that can be restored.
        from_ms: u64,
        /// The latest one.
        to_ms: u64,
    },
    #[error(
        "writing the data directory failed: {0}; fix that, remove the directory, and restore again"
    )]
    Write(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl RestoreError {
    /// Returns whether the source needs a later release. Such a source is not damaged.
    pub(crate) fn needs_later_release(&self) -> bool {
        matches!(
            self,
            Self::Backup(FileError::Format { .. })
                | Self::Format(EntryFormatError::UnknownTag(_))
                | Self::Apply(_, ApplyError::LevelUnknown { .. })
                | Self::Snapshot(
                    _,
                    SnapshotFault::LevelUnknown { .. } | SnapshotFault::VersionUnknown(_)
                )
        )
    }
}

macro_rules! write_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for RestoreError {
            fn from(error: $error) -> Self {
                Self::Write(error.into())
            }
        }
    )*};
}

write_errors!(FatalError, IdentityError, SnapshotError);
