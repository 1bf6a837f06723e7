//! One frame: a fixed header of 40 bytes and a payload.
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | CRC-32C over the rest of the header and the payload |
//! | 4..8 | length of the payload |
//! | 8 | kind |
//! | 9 | flag; its meaning depends on the kind |
//! | 10..12 | zero |
//! | 12..16 | partition |
//! | 16..24 | term |
//! | 24..32 | node id |
//! | 32..40 | index |

use super::{Seed, u32_at, u64_at};
use crate::entry::Vote;
use bytes::{Bytes, BytesMut};
use huntlog_ids::{LogId, NodeId, PartitionId};

pub(crate) const FRAME_HEADER_BYTES: usize = 40;
/// The size from which a payload is written from its own buffer, without a copy.
const SHARED_PAYLOAD_BYTES_MIN: usize = 32 * 1024;

/// The contents of a frame. Each kind has a number on disk, which must never be reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Entry {
        id: LogId,
        payload: Bytes,
    },
    Vote(Vote),
    /// A truncation: removes every entry after `after`, or every live entry if that is
    /// `None`.
    Truncate {
        after: Option<LogId>,
    },
    /// A purge: the live log starts after `upto`. If the log does not contain `upto`, a peer's
    /// snapshot has replaced it, and live entries from `committed_end` on are dropped instead
    /// of becoming history.
    Purge {
        upto: LogId,
        committed_end: u64,
    },
    Release {
        first_kept: u64,
    },
    /// The partition's state at the start of the segment.
    Checkpoint {
        state: Bytes,
    },
    /// The first frame of a segment. It holds the previous segment's number and end offset, or
    /// 0 if there is no previous segment.
    SegmentStart {
        previous: u64,
        previous_end: u64,
    },
    /// Counts of a sealed segment.
    Footer {
        counts: Bytes,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub partition: PartitionId,
    pub kind: FrameKind,
}

impl Frame {
    pub(crate) fn encoded_bytes(&self) -> usize {
        FRAME_HEADER_BYTES
            + match &self.kind {
                FrameKind::Entry { payload, .. } => payload.len(),
                FrameKind::Checkpoint { state: bytes } | FrameKind::Footer { counts: bytes } => {
                    bytes.len()
                }
                FrameKind::Purge { .. } => 8,
                _ => 0,
            }
    }

    /// Whether the frame changes a partition, as opposed to describing a segment.
    pub(crate) fn is_operation(&self) -> bool {
        !matches!(
            self.kind,
            FrameKind::Checkpoint { .. }
                | FrameKind::SegmentStart { .. }
                | FrameKind::Footer { .. }
        )
    }

    /// Appends the frame to `out`. A large entry's payload is returned instead, and has to follow.
    pub(crate) fn encode(&self, seed: Seed, out: &mut BytesMut) -> Option<&Bytes> {
        let numbers = |term, node_id, index| LogId {
            term,
            node_id: NodeId(node_id),
            index,
        };
        let none = numbers(0, 0, 0);
        let end;
        let (kind, flag, id, payload): (u8, bool, LogId, &[u8]) = match &self.kind {
            FrameKind::Entry { id, payload } => (1, false, *id, payload),
            FrameKind::Vote(vote) => {
                let id = numbers(vote.term, vote.node_id.0, 0);
                (2, vote.committed, id, &[])
            }
            FrameKind::Truncate { after } => (3, after.is_some(), after.unwrap_or(none), &[]),
            FrameKind::Purge {
                upto,
                committed_end,
            } => {
                end = committed_end.to_le_bytes();
                (4, false, *upto, &end)
            }
            FrameKind::Release { first_kept } => (5, false, numbers(0, 0, *first_kept), &[]),
            FrameKind::Checkpoint { state } => (6, false, none, state),
            FrameKind::SegmentStart {
                previous,
                previous_end,
            } => (7, false, numbers(*previous, *previous_end, 0), &[]),
            FrameKind::Footer { counts } => (8, false, none, counts),
        };
        let length = u32::try_from(payload.len()).expect("payloads are limited to ENTRY_BYTES_MAX");
        let mut header = [0; FRAME_HEADER_BYTES];
        header[4..8].copy_from_slice(&length.to_le_bytes());
        header[8] = kind;
        header[9] = u8::from(flag);
        header[12..16].copy_from_slice(&self.partition.0.to_le_bytes());
        header[16..24].copy_from_slice(&id.term.to_le_bytes());
        header[24..32].copy_from_slice(&id.node_id.0.to_le_bytes());
        header[32..40].copy_from_slice(&id.index.to_le_bytes());
        let checksum = seed.checksum(&[&header[4..], payload]);
        header[..4].copy_from_slice(&checksum.to_le_bytes());
        out.extend_from_slice(&header);
        if let FrameKind::Entry { payload, .. } = &self.kind
            && payload.len() >= SHARED_PAYLOAD_BYTES_MIN
        {
            return Some(payload);
        }
        out.extend_from_slice(payload);
        None
    }
}

/// Decodes and verifies the frame at the start of `bytes`; the payload shares `bytes`. Also
/// returns the frame's length.
pub(crate) fn decode_frame(bytes: &Bytes, seed: Seed) -> Result<(Frame, usize), &'static str> {
    if bytes.len() < FRAME_HEADER_BYTES {
        return Err("the frame's header is cut off");
    }
    let length = u32_at(bytes, 4) as usize;
    let Some(end) = length
        .checked_add(FRAME_HEADER_BYTES)
        .filter(|end| *end <= bytes.len())
    else {
        return Err("the frame reaches beyond its batch");
    };
    if seed.checksum(&[&bytes[4..end]]) != u32_at(bytes, 0) {
        return Err("the frame's checksum does not match");
    }
    let payload = bytes.slice(FRAME_HEADER_BYTES..end);
    let flag = bytes[9] != 0;
    let id = LogId {
        term: u64_at(bytes, 16),
        node_id: NodeId(u64_at(bytes, 24)),
        index: u64_at(bytes, 32),
    };
    let kind = match bytes[8] {
        1 => FrameKind::Entry { id, payload },
        2 => FrameKind::Vote(Vote {
            term: id.term,
            node_id: id.node_id,
            committed: flag,
        }),
        3 => FrameKind::Truncate {
            after: flag.then_some(id),
        },
        4 if length == 8 => FrameKind::Purge {
            upto: id,
            committed_end: u64_at(&payload, 0),
        },
        5 => FrameKind::Release {
            first_kept: id.index,
        },
        6 => FrameKind::Checkpoint { state: payload },
        7 => FrameKind::SegmentStart {
            previous: id.term,
            previous_end: id.node_id.0,
        },
        8 => FrameKind::Footer { counts: payload },
        _ => return Err("the frame is of a kind this release does not know"),
    };
    Ok((
        Frame {
            partition: PartitionId(u32_at(bytes, 12)),
            kind,
        },
        end,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seed() -> Seed {
        Seed::new(&[7; 16], 3)
    }

    fn samples() -> Vec<Frame> {
        let id = LogId {
            term: 5,
            node_id: NodeId(2),
            index: 77,
        };
        let vote = Vote {
            term: 9,
            node_id: NodeId(1),
            committed: true,
        };
        let kinds = vec![
            FrameKind::Entry {
                id,
                payload: Bytes::from_static(b"found it"),
            },
            FrameKind::Entry {
                id,
                payload: Bytes::new(),
            },
            FrameKind::Vote(vote),
            FrameKind::Vote(Vote {
                committed: false,
                ..vote
            }),
            FrameKind::Truncate { after: Some(id) },
            FrameKind::Truncate { after: None },
            FrameKind::Purge {
                upto: id,
                committed_end: 70,
            },
            FrameKind::Release { first_kept: 12 },
            FrameKind::Checkpoint {
                state: Bytes::from_static(b"state"),
            },
            FrameKind::SegmentStart {
                previous: 4,
                previous_end: 4096,
            },
            FrameKind::Footer {
                counts: Bytes::from_static(b"counts"),
            },
        ];
        kinds
            .into_iter()
            .map(|kind| Frame {
                partition: PartitionId(11),
                kind,
            })
            .collect()
    }

    #[test]
    fn every_frame_kind_round_trips() {
        for frame in samples() {
            let mut out = BytesMut::new();
            frame.encode(seed(), &mut out);
            assert_eq!(out.len(), frame.encoded_bytes());
            let length = out.len();
            assert_eq!(decode_frame(&out.freeze(), seed()), Ok((frame, length)));
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        for frame in samples() {
            let mut out = BytesMut::new();
            frame.encode(seed(), &mut out);
            for bit in 0..out.len() * 8 {
                let mut bytes = out.to_vec();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(
                    decode_frame(&bytes.into(), seed()).is_err(),
                    "bit {bit} of {frame:?}"
                );
            }
        }
    }

    #[test]
    fn a_frame_of_another_segment_is_rejected() {
        let mut out = BytesMut::new();
        samples()[0].encode(seed(), &mut out);
        assert!(decode_frame(&out.freeze(), Seed::new(&[7; 16], 4)).is_err());
    }

    #[test]
    fn the_frame_encoding_is_unchanged() {
        let mut out = BytesMut::new();
        samples()[0].encode(Seed::new(&[0; 16], 1), &mut out);
        let expected: &[u8] = &[
            8, 0, 0, 0, 1, 0, 0, 0, 11, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 2,
        ];
        assert_eq!(&out[4..25], expected);
        assert_eq!(out[32], 77);
        assert_eq!(&out[40..], b"found it");
    }
}
