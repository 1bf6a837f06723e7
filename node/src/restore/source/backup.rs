//! A backup as the source of a restore.

use std::cell::Cell;
use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use huntlog_backup::{BackupStore, FileError, MANIFEST, Manifest, log_id};
use huntlog_raft::MachineRules;
use huntlog_storage::LogEntry;

use super::{Chunk, Claim, Origin, SourceLog};
use crate::restore::RestoreError;

pub struct BackupSource<'a> {
    pub(super) origin: Origin,
    store: &'a dyn BackupStore,
    manifest: Manifest,
}

impl<'a> BackupSource<'a> {
    /// Reads the manifest, or else its spare.
    ///
    /// # Errors
    /// When neither is intact.
    pub fn open(store: &'a dyn BackupStore) -> Result<Self, RestoreError> {
        let manifest = Manifest::load_either(store).ok_or_else(|| {
            RestoreError::Incomplete(format!("{} is not intact", store.path(MANIFEST)))
        })?;
        let origin = Origin {
            name: store.path("").trim_end_matches('/').to_owned(),
            cluster_id: manifest.cluster_id.clone(),
            partitions: manifest.original_partitions(),
            total_partitions: manifest.total_partitions(),
        };
        Ok(Self {
            origin,
            store,
            manifest,
        })
    }

    pub(super) fn claim(&self, partition: u32) -> Claim {
        let backup = self.manifest.partitions.get(partition as usize);
        let is_finished = backup.is_some_and(|it| it.head.is_some());
        Claim {
            is_damaged: false,
            last: backup.and_then(|it| it.last).map(|id| id.index),
            outdated: (!is_finished)
                .then_some("has no finished backup of it; `huntctl backup` resumes one"),
        }
    }

    pub(super) fn log(
        &self,
        partition: u32,
        rules: &MachineRules,
    ) -> Result<SourceLog<'_>, RestoreError> {
        let mut log = SourceLog::empty(partition, rules);
        // A release without pools can have copied a cluster that has some.
        let Some(backup) = self.manifest.partitions.get(partition as usize) else {
            return Ok(log);
        };
        let fault = Cell::new(None);
        let mut snapshot = Pieces {
            pieces: self.manifest.read_snapshot(self.store, partition),
            piece: Bytes::new(),
            fault: &fault,
        };
        if !backup.snapshot.is_empty() {
            log.machine = rules.restore(&mut snapshot).map_err(|error| {
                let of_state = RestoreError::Snapshot(partition, error);
                fault.take().map_or(of_state, RestoreError::Backup)
            })?;
        }
        let segments = self.manifest.read_segments(self.store, partition);
        log.chunks = Box::new(segments.zip(&backup.segments).map(|(entries, file)| {
            let entries = entries?.into_iter().map(|entry| LogEntry {
                id: log_id(entry.id.unwrap_or_default()),
                payload: entry.payload,
            });
            Ok(Chunk {
                entries: entries.collect(),
                complete_until_ms: file.complete_until_ms,
            })
        }));
        log.head = backup.head.as_ref();
        Ok(log)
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
