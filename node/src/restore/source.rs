//! The sources of a restore: a backup, or a stopped node's data directory.

use std::cell::Cell;
use std::io::{self, Read};
use std::ops::Range;

use bytes::{Buf as _, Bytes};
use huntlog_backup::{FileError, Head, MANIFEST, Manifest, Medium, log_id};
use huntlog_machine::{Applied, EntryRef, Machine};
use huntlog_proto::peer::AdoptRequest;
use huntlog_raft::{MachineRules, PartitionId, entry_data};
use huntlog_storage::{LogEntry, PartitionLog, SnapshotInfo, Storage};
use prost::Message as _;

use super::RestoreError;
use crate::limits;

/// The committed logs of a cluster.
pub trait Source {
    /// Returns the cluster's id.
    fn cluster_id(&self) -> &str;
    /// Returns its number of partitions.
    fn partitions(&self) -> u32;
    /// Opens the log of a partition.
    ///
    /// # Errors
    /// When the state at its start cannot be restored.
    fn open(&self, partition: u32, rules: &MachineRules) -> Result<SourceLog<'_>, RestoreError>;
}

/// A partition's committed log.
pub struct SourceLog<'a> {
    /// The state before the first entry.
    pub(super) machine: Machine,
    pub(super) chunks: Box<dyn Iterator<Item = Result<Vec<LogEntry>, RestoreError>> + 'a>,
    /// The state that the cluster reported, in a backup.
    pub(super) head: Option<&'a Head>,
    /// The parts of the source that a restore cannot use.
    pub(super) left_out: Vec<String>,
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

/// A backup.
pub struct BackupSource<'a> {
    medium: &'a dyn Medium,
    manifest: Manifest,
}

impl<'a> BackupSource<'a> {
    /// Reads the manifest.
    ///
    /// # Errors
    /// When it is damaged, or no run has finished.
    pub fn open(medium: &'a dyn Medium) -> Result<Self, RestoreError> {
        let manifest = Manifest::load(medium)?;
        let is_whole = |it: &Manifest| it.partitions.iter().all(|it| it.head.is_some());
        let manifest = manifest.filter(is_whole).ok_or_else(|| {
            RestoreError::Incomplete(format!(
                "{} names no finished backup; run `huntctl backup` again, which resumes",
                medium.path(MANIFEST)
            ))
        })?;
        Ok(Self { medium, manifest })
    }
}

impl Source for BackupSource<'_> {
    fn cluster_id(&self) -> &str {
        &self.manifest.cluster_id
    }

    fn partitions(&self) -> u32 {
        u32::try_from(self.manifest.partitions.len()).unwrap_or(u32::MAX)
    }

    fn open(&self, partition: u32, rules: &MachineRules) -> Result<SourceLog<'_>, RestoreError> {
        let backup = &self.manifest.partitions[partition as usize];
        let fault = Cell::new(None);
        let mut snapshot = Pieces {
            pieces: self.manifest.read_snapshot(self.medium, partition),
            piece: Bytes::new(),
            fault: &fault,
        };
        let machine = match backup.snapshot.is_empty() {
            true => rules.empty(PartitionId(partition)),
            false => rules.restore(&mut snapshot).map_err(|error| {
                let of_state = RestoreError::Snapshot(partition, error);
                fault.take().map_or(of_state, RestoreError::Backup)
            })?,
        };
        let chunks = self.manifest.read_segments(self.medium, partition);
        let chunks = chunks.map(|entries| {
            let entries = entries?.into_iter().map(|entry| LogEntry {
                id: log_id(entry.id.unwrap_or_default()),
                payload: entry.payload,
            });
            Ok(entries.collect())
        });
        Ok(SourceLog {
            machine,
            chunks: Box::new(chunks),
            head: backup.head.as_ref(),
            left_out: Vec::new(),
        })
    }
}

/// The pieces of a snapshot as one stream of bytes.
struct Pieces<'a, I> {
    pieces: I,
    piece: Bytes,
    fault: &'a Cell<Option<FileError>>,
}

impl<I: Iterator<Item = Result<Bytes, FileError>>> Read for Pieces<'_, I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            let next = self.pieces.next().unwrap_or(Ok(Bytes::new()));
            self.piece = next.map_err(|fault| {
                self.fault.set(Some(fault));
                io::ErrorKind::InvalidData
            })?;
        }
        (&mut self.piece).reader().read(buffer)
    }
}

/// The data directory of a stopped node.
pub struct DirectorySource<'a> {
    storage: &'a Storage,
    cluster_id: String,
    partitions: u32,
}

impl<'a> DirectorySource<'a> {
    /// Reads the node's identity.
    ///
    /// # Errors
    /// When the node never belonged to a cluster.
    pub fn open(storage: &'a Storage) -> Result<Self, RestoreError> {
        let identity = storage.identity().filter(|it| !it.cluster_id.is_empty());
        let found =
            identity.and_then(|it| Some((AdoptRequest::decode(it.members).ok()?, it.cluster_id)));
        let (adoption, cluster_id) = found.ok_or_else(|| {
            let text = "the node of that directory never belonged to a cluster; name another";
            RestoreError::Incomplete(text.to_owned())
        })?;
        Ok(Self {
            storage,
            cluster_id,
            partitions: adoption.partition_count.max(1),
        })
    }

    /// Returns the oldest intact state that the log continues.
    fn base(
        &self,
        log: &PartitionLog,
        rules: &MachineRules,
        left_out: &mut Vec<String>,
    ) -> Result<Machine, RestoreError> {
        let snapshots = self.storage.snapshots();
        let mut bases = snapshots.list(log.id());
        // The node may have stopped between receiving a snapshot and dropping the log before it.
        let received = bases.pop_if(|newest| !is_in_log(log, newest));
        bases.retain(|it| it.log_id.index + 1 >= log.history_start());
        if received.is_none() && log.history_start() == 0 {
            return Ok(rules.empty(log.id()));
        }
        for info in received.iter().chain(&bases) {
            let reader = snapshots.open(info).map_err(io::Error::other);
            match reader
                .map_err(Into::into)
                .and_then(|mut it| rules.restore(&mut it))
            {
                Ok(machine) => return Ok(machine),
                Err(error) => left_out.push(format!(
                    "the history from {} on: {error}",
                    info.path.display()
                )),
            }
        }
        Err(RestoreError::Incomplete(format!(
            "partition {} has no intact snapshot that its log continues; use another node's directory",
            log.id()
        )))
    }
}

fn is_in_log(log: &PartitionLog, snapshot: &SnapshotInfo) -> bool {
    let id = snapshot.log_id;
    log.id_at(id.index) == Some(id) || log.last_purged().is_some_and(|it| it.index >= id.index)
}

fn read_chunks(
    log: PartitionLog,
    mut range: Range<u64>,
) -> impl Iterator<Item = Result<Vec<LogEntry>, RestoreError>> {
    std::iter::from_fn(move || {
        if range.is_empty() {
            return None;
        }
        let read = log.read_history(range.clone(), limits::LOG_READ_BYTES_MAX);
        let last = read.as_ref().ok().and_then(|entries| entries.last());
        range.start = last.map_or(range.end, |entry| entry.id.index + 1);
        Some(read.map_err(Into::into))
    })
}

impl Source for DirectorySource<'_> {
    fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    fn partitions(&self) -> u32 {
        self.partitions
    }

    fn open(&self, partition: u32, rules: &MachineRules) -> Result<SourceLog<'_>, RestoreError> {
        let log = self.storage.partition(PartitionId(partition));
        let mut left_out = Vec::new();
        let machine = self.base(&log, rules, &mut left_out)?;
        let base = machine.view().last_applied();
        let start = base.map_or(0, |id| id.index + 1);
        let is_replaced = base.is_some_and(|id| log.id_at(id.index).is_some_and(|it| it != id));
        let end = log
            .last()
            .filter(|_| !is_replaced)
            .map_or(0, |id| id.index + 1);

        // The commit index is saved lazily. Snapshots prove more, and so does every entry: it has
        // the digest of one that its leader had applied.
        let newest = self.storage.snapshots().newest(log.id());
        let newest = newest.filter(|it| is_in_log(&log, it)).map(|it| it.log_id);
        let known = [log.committed(), log.last_purged(), newest, base];
        let mut committed_end = known
            .iter()
            .flatten()
            .map(|id| id.index + 1)
            .max()
            .unwrap_or(0);
        for chunk in read_chunks(log.clone(), committed_end..end) {
            for check in chunk?.iter().filter_map(|entry| decode(entry)?.check()) {
                committed_end = committed_end.max(check.index + 1);
            }
        }
        if end > committed_end {
            left_out.push(format!(
                "log indexes {committed_end} to {}, which this node does not know to be committed",
                end - 1
            ));
        }
        Ok(SourceLog {
            machine,
            chunks: Box::new(read_chunks(log, start..committed_end.min(end))),
            head: None,
            left_out,
        })
    }
}
