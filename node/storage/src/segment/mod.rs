//! Segments: append-only files, the log's source of truth.
//!
//! A segment is a sequence of batches; a batch is a [`BatchHeader`] followed by its [`Frame`]s,
//! padded to [`ALIGNMENT`]. The first batch of a segment starts with a
//! [`FrameKind::SegmentStart`], which names the previous segment and its end. One checkpoint
//! for each partition follows. A sealed segment ends in a footer. The footer is written as a
//! batch, but the chain of batch headers skips it: the next segment's first batch links to the
//! batch before the footer.
//!
//! Every checksum is seeded with the store's salt and the segment's number, so that a copy of a
//! frame or a batch inside a payload is never taken for a real one.

mod batch;
mod footer;
mod frame;
#[cfg(test)]
mod fuzz;
mod reader;

pub(crate) use batch::{BatchBuilder, BatchBytes, BatchHeader, HEADER_BYTES};
pub(crate) use footer::Footer;
pub(crate) use frame::{FRAME_HEADER_BYTES, Frame, FrameKind, decode_frame};
pub(crate) use reader::{LastHeader, Next, SegmentReader, find_headers};

use serde::Serialize;

pub(crate) const ALIGNMENT: u64 = 8;

pub(crate) const DIR: &str = "segments";

/// A place in the log's files. A higher position was written later.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, derive_more::Display,
)]
#[display("segment {segment} byte {offset}")]
pub struct Position {
    pub segment: u64,
    /// Byte offset in the segment's file.
    pub offset: u64,
}

impl Position {
    pub(crate) const fn new(segment: u64, offset: u64) -> Self {
        Self { segment, offset }
    }
}

pub(crate) fn file_name(segment: u64) -> String {
    format!("{DIR}/{segment:020}.segment")
}

/// Parses the segment's number from the name of a file in [`DIR`]. Returns `None` for a stray
/// file, whose name the engine would never generate.
pub(crate) fn number_of(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".segment")?.parse().ok()?;
    let own = file_name(number);
    (own.strip_prefix(DIR)?.strip_prefix('/')? == name).then_some(number)
}

/// The value that every checksum in a segment starts from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seed(u32);

impl Seed {
    pub(crate) fn new(salt: &[u8; 16], segment: u64) -> Self {
        Seed(crc32c::crc32c_append(
            crc32c::crc32c(salt),
            &segment.to_le_bytes(),
        ))
    }

    pub(crate) fn checksum(self, parts: &[&[u8]]) -> u32 {
        parts
            .iter()
            .fold(self.0, |crc, part| crc32c::crc32c_append(crc, part))
    }
}

pub(crate) fn align(length: u64) -> u64 {
    length.next_multiple_of(ALIGNMENT)
}

/// Reads a little-endian integer; the caller has checked the length.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(
        bytes[at..at + 4]
            .try_into()
            .expect("four bytes were sliced"),
    )
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(
        bytes[at..at + 8]
            .try_into()
            .expect("eight bytes were sliced"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_file_names_are_segments() {
        for number in [0, 1, 99, u64::MAX] {
            let name = file_name(number);
            let name = name.strip_prefix("segments/").expect("its directory");
            assert_eq!(number_of(name), Some(number));
        }
        for stray in [
            "1.segment",
            "99.segment",
            "+0000000000000000001.segment",
            "000000000000000000001.segment",
            "00000000000000000001.segment.bak",
            "notes.txt",
        ] {
            assert_eq!(number_of(stray), None, "{stray}");
        }
    }
}
