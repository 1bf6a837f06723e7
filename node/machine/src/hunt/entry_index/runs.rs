//! Ascending log indexes, encoded as runs of consecutive ones.
//!
//! ```text
//! run = 2*gap:varint | 2*gap+1:varint further:varint
//! ```
//! `gap` counts the indexes between a run and the one before it, and `further` those after the run's
//! first. So the indexes 5, 9, 10, 11 and 20 are the bytes 10, 7, 2 and 16. An index takes one byte
//! after a gap below 64, three below a million, and four below 134 million.

use crate::codec::{DecodeError, Put, Reader};

/// The highest index, so that a doubled gap fits into 64 bits.
pub(super) const INDEX_MAX: u64 = u64::MAX >> 1;

/// The most bytes of one run: two varints.
const RUN_BYTES_MAX: usize = 20;

const WHAT: &str = "entry index";

/// Consecutive indexes, both ends included.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl Run {
    pub(super) fn of(index: u64) -> Self {
        Self {
            first: index,
            last: index,
        }
    }

    /// Returns whether an index lies between this run and a `later` one.
    pub(super) fn is_apart_from(self, later: Self) -> bool {
        later.first > self.last + 1
    }

    /// Appends the run. `end` is the index after the run before it.
    fn put(self, out: &mut Vec<u8>, end: u64) {
        let further = self.last - self.first;
        out.put_varint((self.first - end) << 1 | u64::from(further > 0));
        if further > 0 {
            out.put_varint(further);
        }
    }

    #[inline]
    fn read(reader: &mut Reader<'_>, end: u64) -> Result<Self, DecodeError> {
        let head = reader.varint(WHAT)?;
        let further = match head & 1 {
            0 => 0,
            _ => reader.varint(WHAT)?,
        };
        let first = end + (head >> 1);
        match first.saturating_add(further) {
            last @ ..=INDEX_MAX => Ok(Self { first, last }),
            _ => Err(DecodeError::OutOfRange { what: WHAT }),
        }
    }
}

/// An iterator over the runs that a [`RunWriter`] has encoded.
pub(super) struct Runs<'a> {
    reader: Reader<'a>,
    end: u64,
}

impl<'a> Runs<'a> {
    pub(super) fn new(encoded: &'a [u8]) -> Self {
        Self {
            reader: Reader::new(encoded),
            end: 0,
        }
    }
}

impl Iterator for Runs<'_> {
    type Item = Run;

    #[inline]
    fn next(&mut self) -> Option<Run> {
        if self.reader.is_empty() {
            return None;
        }
        let run = Run::read(&mut self.reader, self.end).expect("a writer has encoded it");
        self.end = run.last + 1;
        Some(run)
    }
}

/// Runs that are being encoded. The last one stays unencoded, since it may grow.
#[derive(Debug, Clone, Default)]
pub(super) struct RunWriter {
    encoded: Vec<u8>,
    /// The index after the encoded runs.
    encoded_end: u64,
    last: Option<Run>,
}

impl RunWriter {
    /// Returns a writer that continues the runs in `encoded`.
    pub(super) fn after(encoded: &[u8]) -> Self {
        let mut writer = Self::default();
        let mut runs = Runs::new(encoded);
        let mut kept_len = 0;
        while !runs.reader.is_empty() {
            kept_len = encoded.len() - runs.reader.rest().len();
            writer.encoded_end = runs.end;
            writer.last = runs.next();
        }
        writer.encoded.reserve_exact(encoded.len() + RUN_BYTES_MAX);
        writer.encoded.put_raw(&encoded[..kept_len]);
        writer
    }

    /// Adds a run. One that touches the last run extends it.
    pub(super) fn push(&mut self, run: Run) {
        match &mut self.last {
            Some(last) if !last.is_apart_from(run) => last.last = last.last.max(run.last),
            _ => {
                self.encode_last();
                self.last = Some(run);
            }
        }
    }

    fn encode_last(&mut self) {
        let Some(last) = self.last.take() else { return };
        // A buffer that doubles would waste as much memory as the indexes take.
        if self.encoded.capacity() - self.encoded.len() < RUN_BYTES_MAX {
            self.encoded.reserve_exact(2 * RUN_BYTES_MAX);
        }
        last.put(&mut self.encoded, self.encoded_end);
        self.encoded_end = last.last + 1;
    }

    pub(super) fn last(&self) -> Option<Run> {
        self.last
    }

    /// Returns the encoding of all runs but the last.
    pub(super) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Returns whether a run is encoded, and all that are lie below `index`.
    pub(super) fn has_encoded_only_below(&self, index: u64) -> bool {
        (1..=index).contains(&self.encoded_end)
    }

    /// Returns the encoding of all runs.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.encode_last();
        self.encoded
    }
}

/// Appends runs to a snapshot, after the length of their encoding.
pub(super) fn put(out: &mut Vec<u8>, runs: impl Iterator<Item = Run>) {
    let mut encoded = Vec::new();
    let mut end = 0;
    runs.for_each(|run| {
        run.put(&mut encoded, end);
        end = run.last + 1;
    });
    out.put_bytes(&encoded);
}

pub(super) fn read(reader: &mut Reader<'_>, mut add: impl FnMut(Run)) -> Result<(), DecodeError> {
    let mut encoded = Reader::new(reader.bytes(WHAT)?);
    let mut end = 0;
    while !encoded.is_empty() {
        let run = Run::read(&mut encoded, end)?;
        end = run.last + 1;
        add(run);
    }
    Ok(())
}
