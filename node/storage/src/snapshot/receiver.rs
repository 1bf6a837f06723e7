//! The receiver of a snapshot file from a peer.

use super::format::{Decoder, Header, Part};
use super::writer::TemporaryFile;
use super::{RawSnapshot, SnapshotReader};
use crate::error::SnapshotError;
use crate::files::with_descriptor;
use bytes::Bytes;

/// A receiver of the raw bytes of a snapshot file, in order, which verifies them as they
/// arrive. Dropping it leaves nothing behind.
pub struct SnapshotReceiver {
    file: TemporaryFile,
    decoder: Decoder,
    header: Option<Header>,
}

impl std::fmt::Debug for SnapshotReceiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotReceiver")
            .field("received_bytes", &self.file.size)
            .finish_non_exhaustive()
    }
}

impl SnapshotReceiver {
    pub(super) fn begin(file: TemporaryFile, size_bytes: u64) -> Result<Self, SnapshotError> {
        file.check_room(size_bytes)?;
        Ok(Self {
            file,
            decoder: Decoder::default(),
            header: None,
        })
    }

    /// Takes the next bytes. After an error the receiver is of no further use. Blocks.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.decoder.push(bytes);
        while let Some(part) = self
            .decoder
            .next_part()
            .map_err(|fault| self.damaged(fault.0, fault.1))?
        {
            if let Part::Header(header) = part {
                let asked = self.file.log.id();
                if header.partition != asked {
                    return Err(SnapshotError::WrongPartition {
                        file: self.file.path(),
                        found: header.partition,
                        asked,
                    });
                }
                self.header = Some(header);
            }
        }
        self.file.append(bytes)
    }

    fn damaged(&self, position: u64, what: &str) -> SnapshotError {
        SnapshotError::Damaged {
            file: self.file.path(),
            position,
            what: what.to_owned(),
        }
    }

    pub fn received_bytes(&self) -> u64 {
        self.file.size
    }

    /// Verifies that the file is whole, syncs it, and checks that it leaves the log enough
    /// space. Blocks.
    pub fn finish(mut self) -> Result<ReceivedSnapshot, SnapshotError> {
        if !self.decoder.ended() {
            return Err(self.damaged(
                self.decoder.position(),
                "the snapshot's end has not arrived",
            ));
        }
        let Some(header) = self.header.take() else {
            return Err(self.damaged(0, "the snapshot has no header"));
        };
        self.file.sync()?;
        self.file.check_room(0)?;
        Ok(ReceivedSnapshot {
            file: self.file,
            header,
        })
    }
}

/// A snapshot from a peer, whole and synced but not visible yet. Dropping it leaves nothing
/// behind.
pub struct ReceivedSnapshot {
    file: TemporaryFile,
    header: Header,
}

impl std::fmt::Debug for ReceivedSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReceivedSnapshot")
            .field("log_id", &self.header.log_id)
            .finish_non_exhaustive()
    }
}

impl ReceivedSnapshot {
    pub fn size_bytes(&self) -> u64 {
        self.file.size
    }

    /// The sender's meta.
    pub fn meta(&self) -> &Bytes {
        &self.header.meta
    }

    /// Makes the snapshot visible, and opens it for reading its state. Blocks, and waits
    /// for a free file descriptor if there is none.
    pub fn publish(self) -> Result<SnapshotReader, SnapshotError> {
        // No start replays the entries before this snapshot, so their records must be durable.
        self.file.log.sync_records()?;
        let catalogue = self.file.catalogue.clone();
        let info = self.file.publish(self.header.log_id)?;
        let opened = with_descriptor(|| catalogue.files.open(&info.name()));
        let file = opened.map_err(|error| SnapshotError::io("open", info.path.display(), error))?;
        SnapshotReader::open(RawSnapshot::new(file, info))
    }
}
