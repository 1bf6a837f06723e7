//! The readers of snapshots.

use super::catalogue::SnapshotInfo;
use super::format::{Decoder, Part};
use super::into_io;
use crate::error::SnapshotError;
use crate::files::File;
use crate::limits::SNAPSHOT_BLOCK_BYTES;
use bytes::{Buf, Bytes};
use std::io;
use std::sync::Arc;

/// A snapshot file's raw bytes.
pub struct RawSnapshot {
    file: Arc<dyn File>,
    info: SnapshotInfo,
}

impl std::fmt::Debug for RawSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RawSnapshot")
            .field("info", &self.info)
            .finish_non_exhaustive()
    }
}

impl RawSnapshot {
    pub(crate) fn new(file: Arc<dyn File>, info: SnapshotInfo) -> Self {
        Self { file, info }
    }

    pub fn size_bytes(&self) -> u64 {
        self.info.size_bytes
    }

    /// Reads at a position. Fills the whole buffer, except at the end of the file.
    pub fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, SnapshotError> {
        self.file
            .read_at(buffer, position)
            .map_err(|error| SnapshotError::io("read", self.info.path.display(), error))
    }
}

/// A reader of a snapshot's state. It verifies each block before it returns any byte of
/// that block, and reports the end of the state only if the end of the file is valid too.
/// Each [`io::Error`] wraps a [`SnapshotError`].
pub struct SnapshotReader {
    raw: RawSnapshot,
    position: u64,
    decoder: Decoder,
    meta: Bytes,
    block: Bytes,
    buffer: Vec<u8>,
}

impl std::fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotReader")
            .field("info", &self.raw.info)
            .finish_non_exhaustive()
    }
}

impl SnapshotReader {
    pub(crate) fn open(raw: RawSnapshot) -> Result<Self, SnapshotError> {
        let mut reader = Self {
            raw,
            position: 0,
            decoder: Decoder::default(),
            meta: Bytes::new(),
            block: Bytes::new(),
            buffer: vec![0; SNAPSHOT_BLOCK_BYTES],
        };
        match reader.next_part()? {
            Part::Header(header)
                if (header.partition, header.log_id)
                    == (reader.raw.info.partition, reader.raw.info.log_id) =>
            {
                reader.meta = header.meta;
                Ok(reader)
            }
            _ => Err(reader.damaged(0, "the header is of another snapshot")),
        }
    }

    /// The `meta` that was given to [`super::SnapshotStore::create`].
    pub fn meta(&self) -> &Bytes {
        &self.meta
    }

    pub fn info(&self) -> &SnapshotInfo {
        &self.raw.info
    }

    fn damaged(&self, position: u64, what: &str) -> SnapshotError {
        SnapshotError::Damaged {
            file: self.raw.info.path.display().to_string(),
            position,
            what: what.to_owned(),
        }
    }

    fn next_part(&mut self) -> Result<Part, SnapshotError> {
        loop {
            let part = self
                .decoder
                .next_part()
                .map_err(|(position, what)| self.damaged(position, what))?;
            if let Some(part) = part {
                return Ok(part);
            }
            let read = self.raw.read_at(&mut self.buffer, self.position)?;
            if read == 0 {
                return Err(self.damaged(self.position, "the file ends too early"));
            }
            self.position += read as u64;
            self.decoder.push(&self.buffer[..read]);
        }
    }
}

impl io::Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block.is_empty() {
            if self.decoder.ended() {
                return Ok(0);
            }
            match self.next_part().map_err(into_io)? {
                Part::Block(block) => self.block = block,
                Part::End if self.position != self.raw.info.size_bytes => {
                    return Err(into_io(
                        self.damaged(self.position, "there are bytes after the end"),
                    ));
                }
                Part::End | Part::Header(_) => {}
            }
        }
        let read = buffer.len().min(self.block.len());
        self.block.copy_to_slice(&mut buffer[..read]);
        Ok(read)
    }
}
