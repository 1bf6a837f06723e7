//! Deriving the records of applied entries again, after the index was lost.
//!
//! The usual replay at start begins at the newest snapshot, and does not write the records
//! of entries that the snapshot covers. They are derived here, by a replay from an earlier
//! snapshot or from the log's beginning.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use huntlog_machine::{ApplyError, Machine, RestoreError};
use huntlog_raft::{EntryFormatError, MachineRules, PartitionId, entry_data, warn_of_cut_record};
use huntlog_storage::{
    FatalError, LogEntry, OpenError, PartitionLog, ReadError, SnapshotError, SnapshotInfo,
    SnapshotStore,
};

/// Error of a log replay that rebuilds missing records or a lost snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RebuildRecordsError {
    #[error("replaying the log: {0}")]
    Read(#[from] ReadError),
    #[error("replaying the log: {0}")]
    Snapshot(#[from] SnapshotError),
    #[error("replaying the log from a snapshot: {0}")]
    Restore(#[from] RestoreError),
    #[error("replaying the log: {0}")]
    Format(#[from] EntryFormatError),
    #[error("replaying the log at index {index}: {source}")]
    Apply { index: u64, source: ApplyError },
    /// The state cannot be derived from the data of this node.
    #[error(transparent)]
    OutOfReach(#[from] OpenError),
    #[error("rebuilding the snapshot: {0}")]
    Meta(#[source] io::Error),
    #[error("writing the rebuilt snapshot: {0}; check the disk, then restart the node")]
    Write(#[source] io::Error),
    #[error(
        "the node has too little memory for a second copy of the state; delete a hunt, or give it more"
    )]
    NoMemory,
    #[error(transparent)]
    Fatal(#[from] FatalError),
    #[error("replaying the log was interrupted: {0}")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl RebuildRecordsError {
    /// Returns whether another start would fail in the same way, because the stored data is
    /// damaged or comes from a later release.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::OutOfReach(error) => matches!(error, OpenError::Damaged { .. }),
            Self::Read(error) => matches!(error, ReadError::Damaged { .. }),
            Self::Restore(error) => matches!(
                error,
                RestoreError::LevelUnknown { .. } | RestoreError::VersionUnknown(_)
            ),
            Self::Apply { source, .. } => matches!(source, ApplyError::LevelUnknown { .. }),
            _ => false,
        }
    }
}

/// Derives the missing records of entries that the newest snapshot covers. Goes back as far as
/// the kept log and snapshots allow. Reads that need earlier records go to other nodes.
pub(in crate::partition) async fn fill_missing_records(
    log: PartitionLog,
    snapshots: SnapshotStore,
    rules: &MachineRules,
) -> Result<(), RebuildRecordsError> {
    let Some(newest) = snapshots.newest(log.id()) else {
        // Without a snapshot every entry is applied again anyway, from the first one.
        return Ok(());
    };
    let end = log.last().map_or(0, |last| last.index + 1);
    let covered = log.history_start()..end.min(newest.log_id.index + 1);
    for gap in log.missing_records(covered) {
        let log = log.clone();
        let snapshots = snapshots.clone();
        let rules = rules.clone();
        huntlog_raft::blocking::spawn_blocking(move || fill_gap(&log, &snapshots, gap, &rules))
            .await??;
    }
    Ok(())
}

/// Replays the log up to the end of `gap`, keeping the records within it.
pub(crate) fn fill_gap(
    log: &PartitionLog,
    snapshots: &SnapshotStore,
    gap: Range<u64>,
    rules: &MachineRules,
) -> Result<(), RebuildRecordsError> {
    let mut machine = match state_before(log, snapshots, &gap, rules)? {
        Some(machine) => machine,
        None => {
            tracing::warn!(
                partition = log.id().0,
                ?gap,
                "apply results cannot be rebuilt: no snapshot or log reaches that far back; other nodes serve those reads"
            );
            return Ok(());
        }
    };
    let next = machine.view().last_applied().map_or(0, |id| id.index + 1);
    tracing::info!(
        partition = log.id().0,
        ?gap,
        from = next,
        "rebuilding apply results"
    );
    replay(log, &mut machine, next..gap.end, |applied| {
        let records: Vec<_> = applied
            .into_iter()
            .map(|(entry, record)| (entry.id.index, record))
            .filter(|(index, _)| gap.contains(index))
            .collect();
        if !records.is_empty() {
            log.put_records(records)?;
        }
        Ok(())
    })?;
    log.sync_records()?;
    Ok(())
}

/// Applies the entries of `range` to `machine`, whose state must be the one just before
/// them. Purged entries are read from the history. Passes the entries with their records to
/// `applied`, several at a time. Blocks.
pub(crate) fn replay(
    log: &PartitionLog,
    machine: &mut Machine,
    range: Range<u64>,
    mut applied: impl FnMut(Vec<(LogEntry, Bytes)>) -> Result<(), RebuildRecordsError>,
) -> Result<(), RebuildRecordsError> {
    let mut next = range.start;
    while next < range.end {
        let entries = log.read_history(next..range.end, threshold!(LOG_READ_BYTES_MAX))?;
        if entries.is_empty() {
            return Err(ReadError::NotKept {
                partition: log.id(),
                index: next,
                kept: log.history(),
            }
            .into());
        }
        next += entries.len() as u64;
        let mut records = Vec::new();
        let mut bytes = 0;
        for entry in entries {
            let record = apply(machine, &entry)?;
            bytes += record.len();
            records.push((entry, record));
            if bytes >= threshold!(RECORDS_READ_BYTES_MAX) {
                bytes = 0;
                applied(std::mem::take(&mut records))?;
            }
        }
        applied(records)?;
    }
    Ok(())
}

/// Returns a state from which the log can be replayed up to `gap`. It is restored from an
/// undamaged snapshot before `gap`, or is the empty state if the history begins at the first
/// entry. Returns `None` if neither is possible.
fn state_before(
    log: &PartitionLog,
    snapshots: &SnapshotStore,
    gap: &Range<u64>,
    rules: &MachineRules,
) -> Result<Option<Machine>, RebuildRecordsError> {
    let history_start = log.history_start();
    let before = snapshots
        .list(log.id())
        .into_iter()
        .rev()
        .filter(|info| info.log_id.index < gap.start)
        .take_while(|info| info.log_id.index + 1 >= history_start);
    for info in before {
        if verify(snapshots, &info)? {
            let mut reader = snapshots.open(&info)?;
            return Ok(Some(rules.restore(&mut reader)?));
        }
    }
    if history_start == 0 {
        return Ok(Some(rules.empty(log.id())));
    }
    Ok(None)
}

/// Sets damaged snapshots aside, newest first, until it finds an undamaged one. There may still
/// be a gap between that snapshot and the log.
pub(in crate::partition) async fn set_damaged_snapshots_aside(
    partition: PartitionId,
    snapshots: SnapshotStore,
) -> Result<(), RebuildRecordsError> {
    huntlog_raft::blocking::spawn_blocking(move || {
        while let Some(info) = snapshots.newest(partition) {
            if verify(&snapshots, &info)? {
                break;
            }
        }
        Ok(())
    })
    .await?
}

/// Returns whether every byte of the snapshot is as it was written. A damaged snapshot is
/// logged and set aside. Blocks.
pub(crate) fn verify(
    snapshots: &SnapshotStore,
    info: &SnapshotInfo,
) -> Result<bool, RebuildRecordsError> {
    let read = snapshots
        .open(info)
        .map_err(io::Error::other)
        .and_then(|mut reader| io::copy(&mut reader, &mut io::sink()));
    match read {
        Ok(_) => Ok(true),
        Err(error) => {
            tracing::error!(
                %error,
                file = %info.path.display(),
                "a snapshot cannot be read and is set aside; the one before it, or the log, is used"
            );
            snapshots.set_aside(info)?;
            Ok(false)
        }
    }
}

pub(crate) fn apply(machine: &mut Machine, entry: &LogEntry) -> Result<Bytes, RebuildRecordsError> {
    let id = entry.id;
    let applied = match entry_data(&entry.payload)? {
        Some(data) => machine.apply(id, data),
        None => machine.apply_blank(id),
    };
    let applied = applied.map_err(|source| RebuildRecordsError::Apply {
        index: id.index,
        source,
    })?;
    if applied.record_is_cut {
        warn_of_cut_record(machine.view().partition(), id.index);
    }
    Ok(applied.record)
}
