//! An index of the log entries that concern a hunt or a topic.
//!
//! | module | content |
//! |---|---|
//! | `runs` | the encoding of log indexes in memory, and in snapshots from feature level 14 on |
//! | `bitmaps` | their encoding in earlier snapshots |

mod bitmaps;
mod runs;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use imbl::OrdMap;

use crate::codec::{DecodeError, Put, Reader};
use crate::level::LEVEL_STREAMS;
use runs::{Run, RunWriter, Runs};

/// The most bytes that fit beside their length into the index itself.
const INLINE_BYTES_MAX: usize = 22;

/// The most bytes of an index that is decoded and copied for each new entry.
const SHORT_BYTES_MAX: usize = 128;

/// The size at which a chunk is sealed. A search decodes up to one chunk. With its last run and its
/// reference counts, a chunk takes at most 512 bytes.
const CHUNK_BYTES: usize = 480;

/// The log indexes of the entries that concern a hunt or a topic, ascending.
///
/// Clones share their data: taking a view of a hunt with millions of entries copies nothing, and
/// adding an index copies at most one chunk.
#[derive(Debug, Clone)]
pub struct EntryIndex(Form);

/// The form of an index. Each form takes over once there are enough entries to spread its overhead.
#[derive(Debug, Clone)]
enum Form {
    Inline {
        len: u8,
        bytes: [u8; INLINE_BYTES_MAX],
    },
    Short(Arc<[u8]>),
    Long(Arc<Chunks>),
}

#[derive(Debug, Clone, Default)]
struct Chunks {
    /// The encoded runs of each full chunk, by the chunk's last index.
    sealed: OrdMap<u64, Arc<[u8]>>,
    open: RunWriter,
}

impl Chunks {
    fn push(&mut self, run: Run) {
        let is_full = self.open.encoded().len() >= CHUNK_BYTES;
        if let Some(last) = self
            .open
            .last()
            .filter(|it| is_full && it.is_apart_from(run))
        {
            let full = std::mem::take(&mut self.open);
            self.sealed.insert(last.last, full.finish().into());
        }
        self.open.push(run);
    }
}

impl Default for EntryIndex {
    fn default() -> Self {
        Self::of_bytes(&[])
    }
}

impl EntryIndex {
    /// Adds an index, which must not be below the last one. Adding the last one again
    /// changes nothing.
    pub(crate) fn push(&mut self, index: u64) {
        let run = Run::of(index);
        if let Form::Long(chunks) = &mut self.0 {
            return Arc::make_mut(chunks).push(run);
        }
        let mut open = RunWriter::after(self.short_bytes());
        open.push(run);
        *self = Self::of_chunks(Chunks {
            sealed: OrdMap::new(),
            open,
        });
    }

    #[must_use]
    pub(crate) fn last(&self) -> Option<u64> {
        let run = match &self.0 {
            Form::Long(chunks) => chunks.open.last(),
            _ => Runs::new(self.short_bytes()).last(),
        };
        Some(run?.last)
    }

    /// Returns the indexes from `first` on, ascending.
    pub fn iter_from(&self, first: u64) -> impl Iterator<Item = u64> + '_ {
        let runs = self.runs_from(first);
        runs.flat_map(move |run| run.first.max(first)..=run.last)
    }

    /// Returns the runs that have an index from `first` on.
    fn runs_from(&self, first: u64) -> impl Iterator<Item = Run> + '_ {
        let (sealed, open, last) = match &self.0 {
            // Live readers ask for the end of the index, which needs no search.
            Form::Long(chunks) if chunks.open.has_encoded_only_below(first) => {
                (None, &[][..], chunks.open.last())
            }
            Form::Long(chunks) => (
                Some(chunks.sealed.range(first..)),
                chunks.open.encoded(),
                chunks.open.last(),
            ),
            _ => (None, self.short_bytes(), None),
        };
        let sealed = sealed.into_iter().flatten().map(|(_, chunk)| &**chunk);
        let runs = sealed.chain([open]).flat_map(Runs::new).chain(last);
        runs.skip_while(move |run| run.last < first)
    }

    /// Returns the encoded runs of an index that is not long.
    fn short_bytes(&self) -> &[u8] {
        match &self.0 {
            Form::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Form::Short(bytes) => bytes,
            Form::Long(_) => unreachable!("the callers handle a long index themselves"),
        }
    }

    fn of_chunks(chunks: Chunks) -> Self {
        match chunks.sealed.is_empty() && chunks.open.encoded().len() <= SHORT_BYTES_MAX {
            true => Self::of_bytes(&chunks.open.finish()),
            false => Self(Form::Long(Arc::new(chunks))),
        }
    }

    fn of_bytes(encoded: &[u8]) -> Self {
        let mut bytes = [0; INLINE_BYTES_MAX];
        let Some(used) = bytes.get_mut(..encoded.len()) else {
            return Self(Form::Short(encoded.into()));
        };
        used.copy_from_slice(encoded);
        let len = u8::try_from(encoded.len()).expect("it fits inline");
        Self(Form::Inline { len, bytes })
    }

    /// Appends the index to a snapshot of feature level `level`. The bytes depend only on the indexes.
    pub(crate) fn put(&self, out: &mut Vec<u8>, level: u32) {
        if level < LEVEL_STREAMS {
            return bitmaps::put(out, self.runs_from(0));
        }
        match self.0 {
            Form::Long(_) => runs::put(out, self.runs_from(0)),
            _ => out.put_bytes(self.short_bytes()),
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>, level: u32) -> Result<Self, DecodeError> {
        let mut chunks = Chunks::default();
        match level < LEVEL_STREAMS {
            true => bitmaps::read(reader, |run| chunks.push(run))?,
            false => runs::read(reader, |run| chunks.push(run))?,
        }
        Ok(Self::of_chunks(chunks))
    }
}
