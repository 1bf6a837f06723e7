//! The handle to the snapshots, for the code that uses this crate.

use super::catalogue::{Catalogue, SnapshotInfo, file_names};
use super::writer::TemporaryFile;
use super::{RawSnapshot, SnapshotReader, SnapshotReceiver, SnapshotWriter};
use crate::error::SnapshotError;
use crate::limits::SNAPSHOT_BLOCK_BYTES;
use crate::owner::Owner;
use crate::partition::PartitionLog;
use bytes::Bytes;
use huntlog_ids::{LogId, PartitionId};
use std::sync::Arc;

/// The catalogue of snapshots; cheap to clone.
#[derive(Clone)]
pub struct SnapshotStore {
    owner: Arc<Owner>,
    pub(super) catalogue: Arc<Catalogue>,
}

impl std::fmt::Debug for SnapshotStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotStore").finish_non_exhaustive()
    }
}

impl SnapshotStore {
    pub(crate) fn new(owner: Arc<Owner>, catalogue: Catalogue) -> Self {
        let catalogue = Arc::new(catalogue);
        Self { owner, catalogue }
    }

    fn begin(&self, partition: PartitionId) -> Result<TemporaryFile, SnapshotError> {
        let log = PartitionLog::new(self.owner.clone(), partition);
        TemporaryFile::create(self.catalogue.clone(), log)
    }

    /// Begins a snapshot built from this node's own state. `log_id` is the last entry it
    /// contains. `meta` is returned by [`SnapshotReader::meta`] and has at most
    /// [`crate::limits::SNAPSHOT_META_BYTES_MAX`] bytes.
    pub fn create(
        &self,
        partition: PartitionId,
        log_id: LogId,
        meta: Bytes,
    ) -> Result<SnapshotWriter, SnapshotError> {
        SnapshotWriter::begin(self.begin(partition)?, log_id, &meta)
    }

    /// Begins to receive a snapshot file of `size_bytes` from a peer; refused if the disk
    /// has no room for it. Blocks.
    pub fn receive(
        &self,
        partition: PartitionId,
        size_bytes: u64,
    ) -> Result<SnapshotReceiver, SnapshotError> {
        SnapshotReceiver::begin(self.begin(partition)?, size_bytes)
    }

    /// Copies a snapshot into a second file, which is listed as a snapshot of its own. Either
    /// file then stands in if the other is damaged. The bytes are not verified. Blocks.
    pub fn duplicate(&self, info: &SnapshotInfo) -> Result<SnapshotInfo, SnapshotError> {
        let source = self.open_raw(info)?;
        let mut file = self.begin(info.partition)?;
        file.check_room(info.size_bytes)?;
        let mut block = vec![0; SNAPSHOT_BLOCK_BYTES];
        while let read @ 1.. = source.read_at(&mut block, file.size)? {
            file.append(&block[..read])?;
        }
        file.sync()?;
        let [first, second] = file_names(info.partition, info.log_id);
        let name = if info.name() == first { second } else { first };
        let path = self.catalogue.files.path(&name);
        file.publish_as(SnapshotInfo { path, ..*info })
    }

    /// Keeps the partition's snapshot at `log_index` from being thinned out, until the next call.
    /// The snapshot need not exist yet.
    pub fn keep_as_next_base(&self, partition: PartitionId, log_index: u64) {
        self.catalogue
            .next_bases
            .lock()
            .insert(partition, log_index);
    }

    /// Removes the snapshots from which no replay reaches `first_kept`, except the newest. The release
    /// of the earlier entries must be durable. Blocks.
    pub fn remove_unreachable(&self, partition: PartitionId, first_kept: u64) {
        let newest = self.newest(partition).map_or(0, |info| info.log_id.index);
        self.catalogue
            .remove_where(partition, |index| index + 1 < first_kept && index < newest);
    }

    pub fn newest(&self, partition: PartitionId) -> Option<SnapshotInfo> {
        self.list(partition).pop()
    }

    /// Returns the size of each partition's newest snapshot, added up.
    pub fn newest_bytes(&self) -> u64 {
        self.catalogue.newest_bytes()
    }

    /// All snapshots of the partition, ascending by log index.
    pub fn list(&self, partition: PartitionId) -> Vec<SnapshotInfo> {
        self.catalogue.list(partition)
    }

    pub fn open(&self, info: &SnapshotInfo) -> Result<SnapshotReader, SnapshotError> {
        SnapshotReader::open(self.open_raw(info)?)
    }

    /// Opens a snapshot's raw bytes, for sending them to a peer. They stay readable if the
    /// snapshot is removed meanwhile.
    pub fn open_raw(&self, info: &SnapshotInfo) -> Result<RawSnapshot, SnapshotError> {
        let file = info.path.display().to_string();
        if !self.catalogue.contains(info) {
            return Err(SnapshotError::Gone { file });
        }
        match self.catalogue.files.open(&info.name()) {
            Ok(opened) => Ok(RawSnapshot::new(opened, info.clone())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Err(SnapshotError::Gone { file })
            }
            Err(error) => Err(SnapshotError::io("open", file, error)),
        }
    }

    /// Takes a damaged snapshot out of the catalogue, and appends `.damaged` to its file's
    /// name.
    pub fn set_aside(&self, info: &SnapshotInfo) -> Result<(), SnapshotError> {
        self.catalogue.take_out(info);
        let name = info.name();
        self.catalogue
            .files
            .rename(&name, &format!("{name}.damaged"))
            .map_err(|error| SnapshotError::io("rename", info.path.display(), error))
    }
}
