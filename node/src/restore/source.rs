//! The sources of a restore: a backup, or a stopped node's data directory.

use std::cell::Cell;
use std::io::{self, Read};
use std::ops::Range;

use bytes::{Buf as _, Bytes};
use huntlog_backup::{FileError, Head, MANIFEST, Manifest, Medium, log_id, name_partitions};
use huntlog_machine::{Applied, EntryRef, Machine};
use huntlog_proto::peer::AdoptRequest;
use huntlog_raft::{MachineRules, Members, NodeId, PartitionId, SnapshotDescription, entry_data};
use huntlog_storage::{LogEntry, PartitionLog, SnapshotInfo, Storage};
use prost::Message as _;

use super::RestoreError;
use crate::limits;

/// The committed logs of a cluster.
pub trait Source {
    /// Returns the cluster's id.
    fn cluster_id(&self) -> &str;
    /// Returns the number of partitions that it was formed with.
    fn partitions(&self) -> u32;
    /// Returns the number of partitions that the source knows of, those of pools included.
    fn total_partitions(&self) -> u32;
    /// Opens the log of a partition.
    ///
    /// # Errors
    /// When the source lacks it, or the state at its start cannot be restored.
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
    accepts_loss: bool,
}

impl<'a> BackupSource<'a> {
    /// Reads the manifest.
    ///
    /// # Errors
    /// When it is damaged, or no run has finished.
    pub fn open(medium: &'a dyn Medium) -> Result<Self, RestoreError> {
        Self::open_with(medium, false)
    }

    /// Like [`Self::open`]. With `accepts_loss`, only partition 0 needs a finished copy.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_with(medium: &'a dyn Medium, accepts_loss: bool) -> Result<Self, RestoreError> {
        let manifest = Manifest::load(medium)?.filter(|it| has_copy(it, 0));
        let manifest = manifest.ok_or_else(|| {
            RestoreError::Incomplete(format!(
                "{} names no finished backup; run `huntctl backup` again, which resumes",
                medium.path(MANIFEST)
            ))
        })?;
        let source = Self {
            medium,
            manifest,
            accepts_loss,
        };
        // A pool's partitions are needed only if the cut lists the pool.
        (0..source.partitions()).try_for_each(|partition| source.check_copy(partition))?;
        Ok(source)
    }

    fn check_copy(&self, partition: u32) -> Result<(), RestoreError> {
        if self.accepts_loss || has_copy(&self.manifest, partition) {
            return Ok(());
        }
        let mut missing = Vec::from_iter(partition..self.total_partitions().max(partition + 1));
        missing.retain(|it| !has_copy(&self.manifest, *it));
        Err(RestoreError::Incomplete(format!(
            "{} names no finished backup of {}; run `huntctl backup` again, which resumes; if no replica is left, --accept-loss restores the rest",
            self.medium.path(MANIFEST),
            name_partitions(&missing)
        )))
    }
}

fn has_copy(manifest: &Manifest, partition: u32) -> bool {
    let backup = manifest.partitions.get(partition as usize);
    backup.is_some_and(|it| it.head.is_some())
}

impl Source for BackupSource<'_> {
    fn cluster_id(&self) -> &str {
        &self.manifest.cluster_id
    }

    fn partitions(&self) -> u32 {
        self.manifest.original_partitions()
    }

    fn total_partitions(&self) -> u32 {
        self.manifest.total_partitions()
    }

    fn open(&self, partition: u32, rules: &MachineRules) -> Result<SourceLog<'_>, RestoreError> {
        self.check_copy(partition)?;
        let lost = "all events after its cut are LOST, since no backup of it has finished";
        let left_out =
            Vec::from_iter((!has_copy(&self.manifest, partition)).then(|| lost.to_owned()));
        // A release without pools can have copied a cluster that has some.
        let Some(backup) = self.manifest.partitions.get(partition as usize) else {
            return Ok(SourceLog {
                machine: rules.empty(PartitionId(partition)),
                chunks: Box::new(std::iter::empty()),
                head: None,
                left_out,
            });
        };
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
            left_out,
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
    /// With placement, the partitions of which the node has a replica. Its logs of others are outdated.
    replicas: Option<Vec<u32>>,
}

impl<'a> DirectorySource<'a> {
    /// Reads the node's identity.
    ///
    /// # Errors
    /// When the node never belonged to a cluster, or its memberships cannot be read.
    pub fn open(storage: &'a Storage) -> Result<Self, RestoreError> {
        let identity = storage.identity().filter(|it| !it.cluster_id.is_empty());
        let found = identity.and_then(|it| {
            Some((
                AdoptRequest::decode(it.members).ok()?,
                it.cluster_id,
                it.node_id,
            ))
        });
        let (adoption, cluster_id, own_id) = found.ok_or_else(|| {
            let text = "the node of that directory never belonged to a cluster; name another";
            RestoreError::Incomplete(text.to_owned())
        })?;
        Ok(Self {
            storage,
            cluster_id,
            partitions: adoption.partition_count.max(1),
            replicas: placed_replicas(storage, own_id)?,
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

/// Returns the partitions that the node `own_id` has a current copy of; `None` without placement.
fn placed_replicas(storage: &Storage, own_id: NodeId) -> Result<Option<Vec<u32>>, RestoreError> {
    let roster = last_members(storage, PartitionId(0))?;
    if !roster.is_placed() {
        return Ok(None);
    }
    let row = roster
        .nodes
        .get(&own_id)
        .and_then(|it| it.assignment.as_ref());
    // Every member follows partition 0. Elsewhere, an assigned replica is complete once it votes.
    let mut replicas = vec![0];
    for partition in row
        .iter()
        .flat_map(|it| &it.partitions)
        .filter(|it| it.0 != 0)
    {
        if last_members(storage, *partition)?.voters.contains(&own_id) {
            replicas.push(partition.0);
        }
    }
    Ok(Some(replicas))
}

/// Returns the newest membership that the node has stored.
fn last_members(storage: &Storage, partition: PartitionId) -> Result<Members, RestoreError> {
    let log = storage.partition(partition);
    let snapshots = storage.snapshots();
    let described = snapshots.list(partition).iter().rev().find_map(|it| {
        Some((
            SnapshotDescription::decode(snapshots.open(it).ok()?.meta()).ok()?,
            it.log_id.index + 1,
        ))
    });
    let (mut description, start) = described.unwrap_or_default();
    let range = start.max(log.history_start())..log.last().map_or(0, |id| id.index + 1);
    // The replay reports damage, and can still restore to a time before it.
    for chunk in read_chunks(log, range).map_while(Result::ok) {
        chunk
            .iter()
            .try_for_each(|entry| description.advance(entry))?;
    }
    Ok(description.members())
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

    fn total_partitions(&self) -> u32 {
        let ends = self.storage.partitions().into_iter().map(|id| id.0 + 1);
        ends.fold(self.partitions, u32::max)
    }

    fn open(&self, partition: u32, rules: &MachineRules) -> Result<SourceLog<'_>, RestoreError> {
        if let Some(replicas) = self.replicas.as_ref().filter(|it| !it.contains(&partition)) {
            return Err(RestoreError::Incomplete(format!(
                "the cluster has placement, and this node has only {}, but no current replica of partition {partition}; start all surviving nodes, run `huntctl backup --stale`, and restore that backup",
                name_partitions(replicas)
            )));
        }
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
