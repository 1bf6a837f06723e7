//! The scrub, which reads sealed segments again step by step, to find damage before the
//! lost data is needed.

use crate::error::{ReadError, lacks_descriptors};
use crate::files::File;
use crate::limits::SCRUB_STEP_BYTES;
use crate::owner::Owner;
use crate::segment::{Footer, FrameKind, Next, SegmentReader, file_name};
use crate::storage::Storage;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// One pass over the sealed segments, oldest first, including those sealed meanwhile.
///
/// Damage is logged once, and reported by [`Storage::damaged_segments`].
pub struct Scrub {
    owner: Arc<Owner>,
    /// Number of the last segment that is done.
    done: u64,
    segment: Option<Segment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScrubStep {
    pub bytes: u64,
    /// Whether the pass is complete.
    pub ended: bool,
    /// Whether the next segment could not be opened for lack of file descriptors. The next
    /// step tries again.
    pub postponed: bool,
}

/// The segment being read.
struct Segment {
    number: u64,
    end: u64,
    /// The segment's counts as the engine knows them.
    expected: Footer,
    counts: Footer,
    reader: SegmentReader,
    file: Arc<dyn File>,
}

enum Verdict {
    Whole,
    Damaged { position: u64, what: &'static str },
    FooterDamaged,
}

impl Storage {
    /// Begins a pass over the sealed segments.
    pub fn scrub(&self) -> Scrub {
        Scrub {
            owner: self.owner.clone(),
            done: 0,
            segment: None,
        }
    }

    /// The segments that a scrub or a read found damaged since the storage was opened. The
    /// keys are segment numbers. Each message names the file, the position, the loss and
    /// the remedy.
    pub fn damaged_segments(&self) -> BTreeMap<u64, String> {
        self.owner.pipeline.writer.segments.damaged()
    }
}

impl Scrub {
    /// Reads the next [`SCRUB_STEP_BYTES`] or so, or one batch that is larger. Blocks.
    ///
    /// # Errors
    /// When the storage has failed or is closed. Damage to a segment is not an error here.
    pub fn step(&mut self) -> Result<ScrubStep, ReadError> {
        self.owner.pipeline.check_open()?;
        let mut step = ScrubStep::default();
        let mut segment = match self.segment.take() {
            Some(segment) => segment,
            None => match self.next_segment() {
                Ok(Some(segment)) => segment,
                Ok(None) => {
                    step.ended = true;
                    return Ok(step);
                }
                Err((_, error)) if lacks_descriptors(&error) => {
                    step.postponed = true;
                    return Ok(step);
                }
                Err((number, error)) => {
                    self.finish(number, Err(error));
                    return Ok(step);
                }
            },
        };
        let verdict = loop {
            if step.bytes >= SCRUB_STEP_BYTES {
                self.segment = Some(segment);
                return Ok(step);
            }
            let before = segment.reader.position().offset;
            let verdict = segment.read_on();
            step.bytes += segment.reader.position().offset - before;
            match verdict {
                Ok(None) => {}
                Ok(Some(verdict)) => break Ok(verdict),
                Err(error) => break Err(error),
            }
        };
        segment.file.drop_cached();
        self.finish(segment.number, verdict);
        Ok(step)
    }

    fn next_segment(&self) -> Result<Option<Segment>, (u64, io::Error)> {
        let pipeline = &self.owner.pipeline;
        let next = {
            let engine = pipeline.writer.engine.lock();
            let mut closed = engine.closed().iter();
            closed
                .find(|segment| segment.number > self.done)
                .map(|segment| (segment.number, segment.end, segment.footer.clone()))
        };
        let Some((number, end, expected)) = next else {
            return Ok(None);
        };
        let open = || {
            let file = pipeline.files.open(&file_name(number))?;
            // Cached pages would hide damage on the disk.
            file.drop_cached();
            let seed = pipeline.writer.segments.seed(number);
            Ok(Segment {
                number,
                end,
                expected,
                counts: Footer::default(),
                reader: SegmentReader::new(file.clone(), seed, number)?,
                file,
            })
        };
        open().map(Some).map_err(|error| (number, error))
    }

    fn finish(&mut self, number: u64, verdict: io::Result<Verdict>) {
        self.done = number;
        if matches!(verdict, Ok(Verdict::Whole)) {
            return;
        }
        let pipeline = &self.owner.pipeline;
        // Damage to a released segment does not matter, since its file is deleted. The lock
        // keeps the segment from being released between this check and the report.
        let engine = pipeline.writer.engine.lock();
        if !engine
            .closed()
            .iter()
            .any(|segment| segment.number == number)
        {
            return;
        }
        let file = pipeline
            .files
            .path(&file_name(number))
            .display()
            .to_string();
        let found = match verdict {
            Ok(Verdict::Whole) => return,
            Ok(Verdict::Damaged { position, what }) => ReadError::Damaged {
                file,
                position,
                what: format!("{what}; synced entries of this segment cannot be read"),
            }
            .to_string(),
            Ok(Verdict::FooterDamaged) => format!(
                "the footer of {file} is damaged; no entry is lost: restart the node, which rewrites it"
            ),
            Err(error) => format!(
                "reading {file} failed: {error}; check the disk, or move this node's directory away and rejoin under a new node id"
            ),
        };
        pipeline.writer.segments.found_damaged(number, found);
    }
}

impl Segment {
    /// Reads the next batch, or the footer after the last one. Returns the verdict once it
    /// is known.
    fn read_on(&mut self) -> io::Result<Option<Verdict>> {
        if self.reader.position().offset >= self.end {
            let footer = self.reader.footer()?;
            let footer = footer.and_then(|bytes| Footer::decode(&bytes));
            let fits = footer.as_ref() == Some(&self.expected) && self.counts == self.expected;
            return Ok(Some(match fits {
                true => Verdict::Whole,
                false => Verdict::FooterDamaged,
            }));
        }
        let position = self.reader.position().offset;
        match self.reader.next_batch()? {
            Next::Batch(batch) => {
                if let Some((position, what)) = batch.fault {
                    return Ok(Some(Verdict::Damaged { position, what }));
                }
                for (_, frame) in &batch.frames {
                    if let FrameKind::Entry { id, .. } = &frame.kind {
                        self.counts.count(frame.partition, id.index);
                    }
                }
                Ok(None)
            }
            Next::Stop { reason, .. } => Ok(Some(Verdict::Damaged {
                position,
                what: reason,
            })),
        }
    }
}
