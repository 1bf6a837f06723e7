//! The segment that takes the next batch, and the way in which its bytes reach the disk.
//!
//! Where the file system allows it, large batches bypass the page cache (D98). A direct write covers
//! whole blocks, so it repeats the synced bytes of the last one. Small batches then cover whole blocks
//! too, so that no write depends on what the page cache holds (I53).

use crate::error::FatalError;
use crate::files::{BLOCK_BYTES, File, Files, with_descriptor};
use crate::limits::FREE_PER_RESERVED_BYTE_MIN;
use crate::segment::{
    BatchBuilder, BatchBytes, BatchHeader, DIR, FRAME_HEADER_BYTES, Footer, Frame, FrameKind,
    LastHeader, Position, Seed, file_name,
};
use bytes::BytesMut;
use huntlog_ids::PartitionId;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Bytes that are initialised at a time.
const INITIALISED_BYTES: u64 = 256 << 10;

pub(crate) struct OpenSegment {
    file: Arc<dyn File>,
    pub seed: Seed,
    pub counts: Footer,
    /// The place of the next batch.
    end: Position,
    /// The bytes between the start of the last block and `end`; `None` if the file takes no direct
    /// writes.
    last_block: Option<Vec<u8>>,
    /// The space that is reserved, but has never been written.
    unwritten: Range<u64>,
}

impl OpenSegment {
    /// Creates the segment `number`, which follows a log that ends at `previous`.
    pub(crate) fn create(
        files: &dyn Files,
        salt: &[u8; 16],
        number: u64,
        previous: Position,
        segment_bytes: u64,
    ) -> Result<Self, FatalError> {
        assert!(
            number > previous.segment,
            "creating segment {number} would empty a part of the log, which ends at {previous}"
        );
        let name = file_name(number);
        let failed = |error| FatalError::io("create", files.path(&name).display(), error);
        // If no file descriptor is free, wait for one. An error would stop the node, and a retry is
        // safe because nothing is written yet.
        let file = with_descriptor(|| files.create(&name)).map_err(failed)?;
        // Preallocation makes every sync cheaper: on ext4, an fdatasync took 30% less time. The log
        // also works without it, but then a write can fail on a full disk.
        // On a small disk it must leave room for the index and the snapshots.
        let free_bytes = files.space().map_or(u64::MAX, |space| space.free_bytes);
        let reserved_bytes = segment_bytes.min(free_bytes / FREE_PER_RESERVED_BYTE_MIN);
        let mut unwritten = 0..reserved_bytes;
        if reserved_bytes > 0
            && let Err(error) = file.reserve(reserved_bytes)
        {
            unwritten.end = 0;
            tracing::warn!(file = %files.path(&name).display(), %error, "no space was set aside for the segment");
        }
        with_descriptor(|| files.sync_dir(DIR)).map_err(failed)?;
        Ok(Self {
            last_block: file.takes_direct_writes().then(Vec::new),
            file,
            seed: Seed::new(salt, number),
            counts: Footer::default(),
            end: Position::new(number, 0),
            unwritten,
        })
    }

    pub(crate) fn end(&self) -> Position {
        self.end
    }

    /// Writes a batch without syncing it.
    pub(crate) fn append(&mut self, header: &BatchHeader, bytes: &BatchBytes) -> io::Result<()> {
        let is_large = bytes.len() > threshold!(SMALL_BATCH_BYTES_MAX);
        crossed!(SMALL_BATCH_BYTES_MAX if is_large);
        self.write(header, bytes, is_large)?;
        match is_large {
            true => Ok(()),
            false => self.initialise_next(),
        }
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// Writes the footer after the batch `link`, truncates the file there, and syncs it.
    pub(crate) fn seal(&mut self, link: LastHeader) -> io::Result<()> {
        let (header, bytes) = encode_footer(self.seed, self.end, link, &self.counts);
        self.write(&header, &bytes, false)?;
        self.file.set_size(self.end.offset)?;
        self.sync()
    }

    fn write(
        &mut self,
        header: &BatchHeader,
        bytes: &BatchBytes,
        is_large: bool,
    ) -> io::Result<()> {
        let (start, end) = (self.end, header.end());
        assert!(
            header.position == start && start.offset + bytes.len() as u64 == end.offset,
            "a batch for {} would be written at {start}",
            header.position
        );
        self.end = end;
        let mut parts = bytes.parts();
        let Some(last_block) = &mut self.last_block else {
            return self.file.write_parts_at(&parts, start.offset);
        };
        assert_eq!(
            last_block.len(),
            within_block(start),
            "the synced bytes before {start} would be overwritten with others"
        );
        let position = start.offset - last_block.len() as u64;
        parts.insert(0, last_block);
        let next_last_block = last_bytes(&parts, within_block(end));
        parts.push(&[0; BLOCK_BYTES][..(BLOCK_BYTES - within_block(end)) % BLOCK_BYTES]);
        if is_large {
            self.file.write_direct_at(&parts, position)?;
        } else if planted!(WriteTrustsPageCache) {
            self.file.write_parts_at(&parts[1..], start.offset)?;
        } else {
            self.file.write_parts_at(&parts, position)?;
        }
        *last_block = next_last_block;
        Ok(())
    }

    /// Writes zeros behind the last batch, if it has reached unwritten space. The first sync of a
    /// reserved block also has to update the file system's metadata, so this pays that price once
    /// for many small batches.
    fn initialise_next(&mut self) -> io::Result<()> {
        if self.end.offset <= self.unwritten.start {
            return Ok(());
        }
        let start = self.end.offset.next_multiple_of(BLOCK_BYTES as u64);
        self.unwritten.start = (start + INITIALISED_BYTES).min(self.unwritten.end);
        self.file.initialise(start..self.unwritten.start)
    }
}

fn within_block(position: Position) -> usize {
    usize::try_from(position.offset % BLOCK_BYTES as u64).expect("less than a block")
}

/// Returns the last `length` bytes of the concatenation of `parts`.
fn last_bytes(parts: &[&[u8]], length: usize) -> Vec<u8> {
    let mut skipped = parts.iter().map(|part| part.len()).sum::<usize>() - length;
    let mut bytes = Vec::with_capacity(length);
    for part in parts {
        let from = skipped.min(part.len());
        bytes.extend_from_slice(&part[from..]);
        skipped -= from;
    }
    bytes
}

/// Seals a segment of an earlier run: writes the footer at `end`, truncates the file after the
/// footer, and syncs the file.
pub(crate) fn write_footer(
    file: &dyn File,
    seed: Seed,
    end: Position,
    link: LastHeader,
    counts: &Footer,
) -> io::Result<()> {
    let (header, bytes) = encode_footer(seed, end, link, counts);
    file.write_parts_at(&bytes.parts(), end.offset)?;
    file.set_size(header.end().offset)?;
    file.sync()
}

fn encode_footer(
    seed: Seed,
    end: Position,
    link: LastHeader,
    counts: &Footer,
) -> (BatchHeader, BatchBytes) {
    let mut builder = BatchBuilder::new(BytesMut::with_capacity(FRAME_HEADER_BYTES), seed, end);
    builder.push(&Frame {
        partition: PartitionId(0),
        kind: FrameKind::Footer {
            counts: counts.encode(),
        },
    });
    builder.finish(link.number + 1, end, link.crc)
}
