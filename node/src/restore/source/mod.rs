//! The sources of a restore: backups, and stopped nodes' data directories.

mod backup;
mod directory;

use huntlog_backup::Head;
use huntlog_machine::{Applied, EntryRef, LogId, Machine};
use huntlog_raft::{MachineRules, entry_data};
use huntlog_storage::LogEntry;

pub use backup::BackupSource;
pub(crate) use directory::DirectorySource;
pub(crate) use directory::last_members;
pub(super) use directory::{Tail, committed_by_majority};

use super::RestoreError;

/// A copy of a cluster's committed logs.
pub enum Source<'a> {
    Backup(BackupSource<'a>),
    /// The data directory of a stopped node.
    Directory(DirectorySource<'a>),
}

pub(crate) struct Origin {
    /// The source's path.
    pub name: String,
    pub cluster_id: String,
    /// The number of partitions that the cluster was formed with.
    pub partitions: u32,
    /// The number of partitions that the source knows of, those of pools included.
    pub total_partitions: u32,
}

/// A source's description of one partition, before that is verified.
pub(super) struct Claim {
    /// The last committed entry.
    pub last: Option<u64>,
    /// The reason why the copy is known to lack later entries, if it is.
    pub outdated: Option<&'static str>,
    /// Whether damage hides an unknown number of later entries.
    pub is_damaged: bool,
}

/// A partition's committed log.
pub(super) struct SourceLog<'a> {
    /// The state before the first entry.
    pub machine: Machine,
    pub chunks: Box<dyn Iterator<Item = Result<Chunk, RestoreError>> + 'a>,
    /// The state that the cluster reported, in a backup.
    pub head: Option<&'a Head>,
    /// The parts of the source that a restore cannot use.
    pub left_out: Vec<String>,
}

/// Consecutive entries.
pub(super) struct Chunk {
    pub entries: Vec<LogEntry>,
    /// The time before which no later entry was acknowledged, if that is known.
    pub complete_until_ms: Option<u64>,
}

impl Source<'_> {
    /// Returns what the source says of itself.
    pub(crate) fn origin(&self) -> &Origin {
        match self {
            Self::Backup(it) => &it.origin,
            Self::Directory(it) => &it.origin,
        }
    }

    pub(super) fn tail(&self, partition: u32) -> Option<Tail> {
        match self {
            Self::Backup(_) => None,
            Self::Directory(it) => it.tail(partition),
        }
    }

    /// Describes a partition, in which the entry `proven` is known to be committed.
    pub(super) fn claim(&self, partition: u32, proven: Option<LogId>) -> Claim {
        match self {
            Self::Backup(it) => it.claim(partition),
            Self::Directory(it) => it.claim(partition, proven),
        }
    }

    /// Opens the log that [`Self::claim`] describes.
    pub(super) fn open(
        &self,
        partition: u32,
        proven: Option<LogId>,
        rules: &MachineRules,
    ) -> Result<SourceLog<'_>, RestoreError> {
        match self {
            Self::Backup(it) => it.log(partition, rules),
            Self::Directory(it) => it.log(partition, proven, rules),
        }
    }
}

impl SourceLog<'_> {
    pub(super) fn empty(partition: u32, rules: &MachineRules) -> Self {
        Self {
            machine: rules.empty(huntlog_raft::PartitionId(partition)),
            chunks: Box::new(std::iter::empty()),
            head: None,
            left_out: Vec::new(),
        }
    }
}

pub(super) fn apply(machine: &mut Machine, entry: &LogEntry) -> Result<Applied, RestoreError> {
    let applied = match entry_data(&entry.payload)? {
        Some(data) => machine.apply(entry.id, data),
        None => machine.apply_blank(entry.id),
    };
    applied.map_err(|error| RestoreError::Apply(machine.view().partition().0, error))
}

/// Returns the head of an entry of the state machine; `None` for Raft's own, and if applying it
/// would fail.
pub(super) fn decode(entry: &LogEntry) -> Option<EntryRef<'_>> {
    EntryRef::decode(entry_data(&entry.payload).ok()??).ok()
}
