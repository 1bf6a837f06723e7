//! The writer of snapshots of this node's own state.

use super::catalogue::{Catalogue, SnapshotInfo};
use super::format::Encoder;
use super::into_io;
use crate::error::SnapshotError;
use crate::files::File;
use crate::limits::{
    SNAPSHOT_BLOCK_BYTES, SNAPSHOT_META_BYTES_MAX, SNAPSHOT_ROOM_LEFT_BYTES, SNAPSHOT_SYNC_BYTES,
};
use crate::partition::PartitionLog;
use huntlog_ids::LogId;
use std::io;
use std::sync::Arc;

/// A writer of a snapshot's state. The snapshot is visible only after [`Self::finish`];
/// dropping the writer leaves nothing behind.
pub struct SnapshotWriter {
    log_id: LogId,
    file: TemporaryFile,
    encoder: Encoder,
    block: Vec<u8>,
}

/// A file that is removed unless it is published.
pub(super) struct TemporaryFile {
    pub(super) catalogue: Arc<Catalogue>,
    /// The log of the partition whose state the file holds.
    pub(super) log: PartitionLog,
    file: Arc<dyn File>,
    name: String,
    pub(super) size: u64,
    synced: u64,
    published: bool,
}

impl TemporaryFile {
    pub(super) fn create(
        catalogue: Arc<Catalogue>,
        log: PartitionLog,
    ) -> Result<Self, SnapshotError> {
        if let Some(error) = log.pipeline().fatal() {
            return Err(error.clone().into());
        }
        let name = catalogue.temporary_name();
        let files = &*catalogue.files;
        let file = files
            .create(&name)
            .map_err(|error| SnapshotError::io("create", files.path(&name).display(), error))?;
        Ok(Self {
            catalogue,
            log,
            file,
            name,
            size: 0,
            synced: 0,
            published: false,
        })
    }

    fn failed(&self, operation: &'static str) -> impl FnOnce(io::Error) -> SnapshotError {
        let file = self.path();
        move |error| SnapshotError::io(operation, file, error)
    }

    pub(super) fn path(&self) -> String {
        self.catalogue.files.path(&self.name).display().to_string()
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.file
            .write_at(bytes, self.size)
            .map_err(self.failed("write"))?;
        self.size += bytes.len() as u64;
        if self.size - self.synced >= SNAPSHOT_SYNC_BYTES {
            self.sync()?;
            self.check_room(0)?;
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<(), SnapshotError> {
        self.file.sync().map_err(self.failed("fdatasync"))?;
        self.synced = self.size;
        Ok(())
    }

    /// Checks that the disk has enough space left for the log once `more_bytes` are
    /// written, since a full disk stops the node.
    pub(super) fn check_room(&self, more_bytes: u64) -> Result<(), SnapshotError> {
        let needed_bytes = more_bytes.saturating_add(SNAPSHOT_ROOM_LEFT_BYTES);
        match self.catalogue.files.space() {
            Ok(space) if space.free_bytes < needed_bytes => {
                let what = format!(
                    "only {} bytes are free on the disk; {more_bytes} are still to come, and the last {SNAPSHOT_ROOM_LEFT_BYTES} are reserved for the log",
                    space.free_bytes
                );
                Err(self.failed("write")(io::Error::new(
                    io::ErrorKind::StorageFull,
                    what,
                )))
            }
            _ => Ok(()),
        }
    }

    /// Makes the synced file visible.
    pub(super) fn publish(self, log_id: LogId) -> Result<SnapshotInfo, SnapshotError> {
        let info = SnapshotInfo::new(&*self.catalogue.files, self.log.id(), log_id, self.size);
        self.publish_as(info)
    }

    /// Makes the synced file visible under the path of `info`.
    pub(super) fn publish_as(mut self, info: SnapshotInfo) -> Result<SnapshotInfo, SnapshotError> {
        self.catalogue
            .publish(&self.name, &info, &self.log.history())?;
        self.published = true;
        Ok(info)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.published
            && let Err(error) = self.catalogue.files.remove_gradually(&self.name)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = self.path(), %error, "an unfinished snapshot stays until the next start");
        }
    }
}

impl SnapshotWriter {
    pub(super) fn begin(
        mut file: TemporaryFile,
        log_id: LogId,
        meta: &[u8],
    ) -> Result<Self, SnapshotError> {
        if meta.len() > SNAPSHOT_META_BYTES_MAX {
            return Err(SnapshotError::MetaTooLarge {
                size_bytes: meta.len(),
                limit_bytes: SNAPSHOT_META_BYTES_MAX,
            });
        }
        let (encoder, header) = Encoder::begin(file.log.id(), log_id, meta);
        file.append(&header)?;
        Ok(Self {
            log_id,
            file,
            encoder,
            block: Vec::new(),
        })
    }

    fn write_block(&mut self) -> Result<(), SnapshotError> {
        if self.block.is_empty() {
            return Ok(());
        }
        let mut block = std::mem::take(&mut self.block);
        let header = self.encoder.block(&block);
        self.file.append(&header)?;
        self.file.append(&block)?;
        block.clear();
        self.block = block;
        Ok(())
    }

    /// Waits until the log is durable through the snapshot's last entry and the index is
    /// synced, then makes the snapshot visible and removes older ones that are now surplus.
    /// Blocks.
    ///
    /// If the log never had an entry, there is nothing to wait for.
    pub fn finish(mut self) -> Result<SnapshotInfo, SnapshotError> {
        self.write_block()?;
        let Self {
            log_id,
            mut file,
            encoder,
            ..
        } = self;
        file.append(&encoder.end())?;
        file.sync()?;
        let log = &file.log;
        log.wait_durable(log_id.index)?;
        if log.last().is_some() && log.durable_index() < Some(log_id.index) {
            return Err(SnapshotError::AheadOfLog {
                partition: log.id(),
                last: log_id,
            });
        }
        log.sync_records()?;
        file.publish(log_id)
    }
}

impl io::Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(SNAPSHOT_BLOCK_BYTES - self.block.len());
        self.block.extend_from_slice(&bytes[..taken]);
        if self.block.len() == SNAPSHOT_BLOCK_BYTES {
            self.write_block().map_err(into_io)?;
        }
        Ok(taken)
    }

    /// Does nothing: full blocks are written at once, and only [`Self::finish`] writes the
    /// last one.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
