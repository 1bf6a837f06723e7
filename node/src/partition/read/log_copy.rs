//! Reading the retained log for a backup: as it is stored, but without erased texts.

use std::io::{self, Read as _};
use std::sync::Arc;

use huntlog_machine::record::digest_after;
use huntlog_machine::{BlankedSnapshot, Digest, View};
use huntlog_raft::LogId;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_storage::{LogEntry, ReadError, SnapshotReader, SnapshotStore};

use super::ReadEventsError;
use super::disk::missing_record;
use super::tail::TailLookup;
use crate::limits;
use crate::partition::Replica;

/// A piece of a partition's copy.
pub(crate) enum LogPart {
    Snapshot(Vec<u8>),
    /// With the digest after the last.
    Entries(Vec<LogEntry>, Option<Digest>),
}

/// A backup's position in the log. Retention waits while one exists.
pub(crate) struct LogCopy {
    replica: Arc<Replica>,
    snapshots: SnapshotStore,
    snapshot: Option<BlankedSnapshot<SnapshotReader>>,
    next_index: u64,
    _holds_history: Arc<()>,
}

impl LogCopy {
    pub(in crate::partition) fn new(replica: Arc<Replica>, snapshots: SnapshotStore) -> Self {
        Self {
            _holds_history: replica.backups.clone(),
            replica,
            snapshots,
            snapshot: None,
            next_index: 0,
        }
    }

    pub(crate) fn skip_to(&mut self, index: u64) {
        self.next_index = index;
    }

    /// Starts at the oldest snapshot that the retained log continues, if the log's beginning is
    /// gone. Returns the snapshot's last entry.
    pub(crate) async fn open_base(&mut self, view: View) -> Result<Option<LogId>, ReadEventsError> {
        let log = self.replica.log();
        let start = log.history_start();
        if start == 0 {
            return Ok(None);
        }
        let mut all = self.snapshots.list(log.id()).into_iter();
        let base = all.find(|info| info.log_id.index + 1 >= start);
        let (base, store) = (base.ok_or_else(|| self.not_kept())?, self.snapshots.clone());
        let last = base.log_id;
        let opened = spawn_blocking(move || {
            let reader = store.open(&base).map_err(io::Error::other)?;
            BlankedSnapshot::new(reader, view).map_err(io::Error::other)
        });
        self.snapshot = Some(opened.await?.map_err(unreadable)?);
        self.next_index = last.index + 1;
        Ok(Some(last))
    }

    /// Returns the next part; `None` once the entry at `last_index` has been returned. `view` has
    /// applied that entry.
    pub(crate) async fn next(
        &mut self,
        last_index: u64,
        view: &View,
    ) -> Result<Option<LogPart>, ReadEventsError> {
        let _permit = self.replica.place_to_read().await;
        if let Some(mut reader) = self.snapshot.take() {
            let read = spawn_blocking(move || {
                let (mut bytes, limit) = (Vec::new(), limits::BACKUP_MESSAGE_BYTES_TARGET as u64);
                reader.by_ref().take(limit).read_to_end(&mut bytes)?;
                Ok((reader, bytes))
            });
            let (reader, bytes) = read.await?.map_err(unreadable)?;
            if !bytes.is_empty() {
                self.snapshot = Some(reader);
                return Ok(Some(LogPart::Snapshot(bytes)));
            }
        }
        if self.next_index > last_index {
            return Ok(None);
        }
        // Blank entries have no payload, so their number needs its own limit.
        let end = (last_index + 1).min(self.next_index + threshold!(BACKUP_MESSAGE_ENTRIES_MAX));
        crossed!(BACKUP_MESSAGE_ENTRIES_MAX if end <= last_index);
        let (replica, view, range) = (self.replica.clone(), view.clone(), self.next_index..end);
        let read = move || {
            let entries = replica
                .log()
                .read_history(range, limits::BACKUP_MESSAGE_BYTES_TARGET)?;
            let blanked = entries
                .into_iter()
                .map(|entry| blank(&replica, &view, entry));
            blanked.collect::<Result<Vec<_>, _>>()
        };
        let entries = spawn_blocking(read).await??;
        self.next_index = entries.last().ok_or_else(|| self.not_kept())?.id.index + 1;
        let digest = self.digest_at(self.next_index - 1).await;
        self.next_index += u64::from(planted!(BackupEndOffByOne) && end == last_index);
        Ok(Some(LogPart::Entries(entries, digest)))
    }

    /// Returns the digest after the applied entry at `index`, if this node still has it.
    pub(crate) async fn digest_at(&self, index: u64) -> Option<Digest> {
        let recent = self.replica.machine().view().digest_at(index);
        if recent.is_some() {
            return recent;
        }
        let log = self.replica.log().clone();
        let record = spawn_blocking(move || log.record(index)).await;
        digest_after(&record.ok()?.ok()??).ok()
    }

    fn not_kept(&self) -> ReadError {
        let log = self.replica.log();
        ReadError::NotKept {
            partition: log.id(),
            index: self.next_index,
            kept: log.history(),
        }
    }
}

fn blank(replica: &Replica, view: &View, entry: LogEntry) -> Result<LogEntry, ReadEventsError> {
    let (id, index) = (entry.id, entry.id.index);
    if !view.may_blank(&entry.payload) {
        return Ok(entry);
    }
    let record = match replica.tail().get(index) {
        TailLookup::Entry(applied) => Some(applied.record.clone()),
        TailLookup::Older | TailLookup::NotYet => replica.log().record(index)?,
    };
    let record = record.ok_or_else(|| missing_record(replica, index))?;
    let blanked = view.blank_entry(&entry.payload, &record);
    let blanked = blanked.map_err(|source| ReadEventsError::Decode { index, source })?;
    Ok(blanked.map_or(entry, |payload| LogEntry { id, payload }))
}

fn unreadable(source: io::Error) -> ReadError {
    let (file, source) = ("a snapshot".to_owned(), Arc::new(source));
    ReadError::Io { file, source }
}
