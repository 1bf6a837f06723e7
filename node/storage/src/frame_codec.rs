//! The frame codec of the log writer and of recovery, exposed for the benches.

use bytes::{Bytes, BytesMut};
use huntlog_ids::PartitionId;

use crate::entry::LogEntry;
use crate::segment::{BatchBuilder, Frame, FrameKind, HEADER_BYTES, Position, Seed, decode_frame};

fn seed() -> Seed {
    Seed::new(&[7; 16], 1)
}

/// Encodes entries into one batch, with the same bytes as on disk; `buffer` is reused.
#[must_use]
pub fn encode(entries: &[LogEntry], buffer: BytesMut) -> BytesMut {
    let mut builder = BatchBuilder::new(buffer, seed(), Position::default());
    for entry in entries {
        builder.push(&Frame {
            partition: PartitionId(0),
            kind: FrameKind::Entry {
                id: entry.id,
                payload: entry.payload.clone(),
            },
        });
    }
    let (_, bytes) = builder.finish(1, Position::default(), 0);
    if bytes.len() == bytes.buffer.len() {
        return bytes.buffer;
    }
    Bytes::from(bytes.parts().concat()).into()
}

/// Decodes the first `frames` frames of a batch, and returns the size of their payloads in
/// bytes.
///
/// # Panics
/// When the batch does not come from [`encode`], or has fewer frames.
#[must_use]
pub fn decode(batch: &Bytes, frames: usize) -> usize {
    let mut rest = batch.slice(HEADER_BYTES..);
    let mut payload_bytes = 0;
    for _ in 0..frames {
        let (frame, length) = decode_frame(&rest, seed()).expect("encoded above");
        if let FrameKind::Entry { payload, .. } = &frame.kind {
            payload_bytes += payload.len();
        }
        rest = rest.slice(length..);
    }
    payload_bytes
}
