//! A batch: the frames that are written and synced together.
//!
//! | bytes | field |
//! |---|---|
//! | 0..8 | magic |
//! | 8..16 | number of the batch, counting all segments |
//! | 16..32 | the header's own place: segment, offset |
//! | 32..48 | end of the last synced batch at the time of writing: segment, offset |
//! | 48..52 | length of the frames |
//! | 52..56 | number of frames |
//! | 56..60 | CRC of the header before this one |
//! | 60..64 | CRC-32C over bytes 0..60 |

use super::{Frame, Position, Seed, align, u32_at, u64_at};
use bytes::{Bytes, BytesMut};

pub(crate) const HEADER_BYTES: usize = 64;
pub(super) const MAGIC: [u8; 8] = *b"huntlog\x01";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub number: u64,
    pub position: Position,
    pub synced_to: Position,
    pub body_bytes: u32,
    pub frames: u32,
    pub previous_crc: u32,
    pub crc: u32,
}

impl BatchHeader {
    pub(crate) fn end(&self) -> Position {
        let offset = self.position.offset + HEADER_BYTES as u64 + align(u64::from(self.body_bytes));
        Position::new(self.position.segment, offset)
    }

    fn encode(&self, seed: Seed) -> ([u8; HEADER_BYTES], u32) {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..16].copy_from_slice(&self.number.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.position.segment.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.position.offset.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.synced_to.segment.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.synced_to.offset.to_le_bytes());
        bytes[48..52].copy_from_slice(&self.body_bytes.to_le_bytes());
        bytes[52..56].copy_from_slice(&self.frames.to_le_bytes());
        bytes[56..60].copy_from_slice(&self.previous_crc.to_le_bytes());
        let crc = seed.checksum(&[&bytes[..60]]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        (bytes, crc)
    }

    /// Decodes the header at `position`; fails unless `bytes` start with a header that was
    /// written for that position.
    pub(crate) fn decode(
        bytes: &[u8],
        seed: Seed,
        position: Position,
    ) -> Result<Self, &'static str> {
        if bytes.len() < HEADER_BYTES {
            return Err("the batch header is cut off");
        }
        if bytes[..8] != MAGIC {
            return Err("there is no batch header");
        }
        let crc = u32_at(bytes, 60);
        if seed.checksum(&[&bytes[..60]]) != crc {
            return Err("the batch header's checksum does not match");
        }
        let header = Self {
            number: u64_at(bytes, 8),
            position: Position::new(u64_at(bytes, 16), u64_at(bytes, 24)),
            synced_to: Position::new(u64_at(bytes, 32), u64_at(bytes, 40)),
            body_bytes: u32_at(bytes, 48),
            frames: u32_at(bytes, 52),
            previous_crc: u32_at(bytes, 56),
            crc,
        };
        if header.position != position {
            return Err("the batch header was written for another place");
        }
        Ok(header)
    }
}

/// The bytes of a batch, for a single write.
#[derive(Default)]
pub(crate) struct BatchBytes {
    /// All bytes but the large payloads.
    pub buffer: BytesMut,
    /// The large payloads, each with the offset in `buffer` at which it belongs.
    payloads: Vec<(usize, Bytes)>,
    payload_bytes: usize,
}

impl BatchBytes {
    pub(crate) fn len(&self) -> usize {
        self.buffer.len() + self.payload_bytes
    }

    /// Returns the bytes in their order on disk.
    pub(crate) fn parts(&self) -> Vec<&[u8]> {
        let mut parts = Vec::with_capacity(2 * self.payloads.len() + 1);
        let mut start = 0;
        for (offset, payload) in &self.payloads {
            parts.extend([&self.buffer[start..*offset], payload]);
            start = *offset;
        }
        parts.push(&self.buffer[start..]);
        parts
    }
}

/// The encoder of a batch. It fills in the header last.
pub(crate) struct BatchBuilder {
    bytes: BatchBytes,
    seed: Seed,
    position: Position,
    frames: u32,
}

impl BatchBuilder {
    /// Starts a batch at `position`; `buffer` is emptied and reused.
    pub(crate) fn new(mut buffer: BytesMut, seed: Seed, position: Position) -> Self {
        buffer.clear();
        buffer.resize(HEADER_BYTES, 0);
        Self {
            bytes: BatchBytes {
                buffer,
                ..BatchBytes::default()
            },
            seed,
            position,
            frames: 0,
        }
    }

    /// Adds a frame and returns its position in the log.
    pub(crate) fn push(&mut self, frame: &Frame) -> Position {
        let offset = self.position.offset + self.bytes.len() as u64;
        if let Some(payload) = frame.encode(self.seed, &mut self.bytes.buffer) {
            self.bytes
                .payloads
                .push((self.bytes.buffer.len(), payload.clone()));
            self.bytes.payload_bytes += payload.len();
        }
        self.frames += 1;
        Position::new(self.position.segment, offset)
    }

    /// Finishes the batch; returns its header, and all bytes to write at its position.
    pub(crate) fn finish(
        mut self,
        number: u64,
        synced_to: Position,
        previous_crc: u32,
    ) -> (BatchHeader, BatchBytes) {
        let body_bytes = u32::try_from(self.bytes.len() - HEADER_BYTES)
            .expect("batches are limited to BATCH_BYTES_MAX");
        let mut header = BatchHeader {
            number,
            position: self.position,
            synced_to,
            body_bytes,
            frames: self.frames,
            previous_crc,
            crc: 0,
        };
        let (bytes, crc) = header.encode(self.seed);
        header.crc = crc;
        self.bytes.buffer[..HEADER_BYTES].copy_from_slice(&bytes);
        let padded =
            usize::try_from(align(self.bytes.len() as u64)).expect("a batch fits in memory");
        self.bytes
            .buffer
            .resize(padded - self.bytes.payload_bytes, 0);
        (header, self.bytes)
    }
}

/// A frame and its offset in the segment.
pub(super) type Placed = (u64, Frame);
/// The offset and the description of a fault.
pub(super) type FormatError = (u64, &'static str);

/// Splits a batch's body into its frames with their offsets; stops at the first one that is
/// not whole.
pub(super) fn frames_of(
    header: &BatchHeader,
    body: &Bytes,
    seed: Seed,
) -> (Vec<Placed>, Option<FormatError>) {
    let mut frames = Vec::new();
    let mut rest = body.clone();
    let mut offset = header.position.offset + HEADER_BYTES as u64;
    for _ in 0..header.frames {
        match super::decode_frame(&rest, seed) {
            Ok((frame, length)) => {
                frames.push((offset, frame));
                rest = rest.slice(length..);
                offset += length as u64;
            }
            Err(reason) => return (frames, Some((offset, reason))),
        }
    }
    if !rest.is_empty() {
        return (
            frames,
            Some((offset, "the batch is longer than its frames")),
        );
    }
    (frames, None)
}
