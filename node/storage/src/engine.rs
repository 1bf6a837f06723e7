//! The segment engine: a step function that turns queued operations into one batch, written
//! and synced.
//!
//! The engine has no thread of its own, and reads the clock only for metrics. In
//! production, one writer thread drives it; in the simulation, the caller does.

use crate::error::FatalError;
use crate::files::{File, Files, with_descriptor};
use crate::index::{IndexOperation, IndexUpdates, Location};
use crate::mark::{HighWater, Mark};
use crate::options::{BatchStats, Metrics};
use crate::segment::{
    BatchBuilder, BatchBytes, BatchHeader, DIR, FRAME_HEADER_BYTES, Footer, Frame, FrameKind,
    HEADER_BYTES, LastHeader, Position, Seed, file_name,
};
use crate::state::PartitionState;
use bytes::BytesMut;
use huntlog_ids::PartitionId;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

/// Largest capacity of a write buffer that is kept for the next batch.
const BUFFER_KEPT_BYTES: usize = 8 << 20;

/// Largest batch after which the space for the following ones is initialised. With larger batches,
/// writing everything twice would cost more than it saves.
const SMALL_BATCH_BYTES: u64 = 32 << 10;
/// Bytes that are initialised at a time.
const INITIALISED_BYTES: u64 = 256 << 10;

/// A segment to which nothing more is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClosedSegment {
    pub number: u64,
    /// End of the last batch; the footer, if any, follows it.
    pub end: u64,
    pub footer: Footer,
}

struct OpenSegment {
    number: u64,
    file: Arc<dyn File>,
    name: String,
    seed: Seed,
    /// Offset of the next batch.
    offset: u64,
    counts: Footer,
    /// The space that is reserved, but has never been written.
    unwritten: Range<u64>,
}

impl OpenSegment {
    /// Writes zeros behind a batch that ends at `end`, if it is small and has reached unwritten
    /// space. The first sync of a reserved block also has to update the file system's metadata, so
    /// this pays that price once for many batches.
    fn initialise_after(&mut self, end: u64) -> std::io::Result<()> {
        if end <= self.unwritten.start || end - self.offset > SMALL_BATCH_BYTES {
            return Ok(());
        }
        let start = end.next_multiple_of(4096);
        self.unwritten.start = (start + INITIALISED_BYTES).min(self.unwritten.end);
        self.file.initialise(start..self.unwritten.start)
    }
}

/// The log that the engine continues.
pub(crate) struct Start {
    pub salt: [u8; 16],
    pub segment: u64,
    /// End of the log so far; segment 0 if there is no log yet.
    pub previous: Position,
    /// The last batch of the log so far.
    pub link: LastHeader,
    pub states: BTreeMap<PartitionId, PartitionState>,
    pub closed: VecDeque<ClosedSegment>,
    pub mark: Mark,
}

pub(crate) struct Engine {
    files: Arc<dyn Files>,
    metrics: Arc<dyn Metrics>,
    segment_bytes: u64,
    salt: [u8; 16],
    mark: Mark,
    segment: OpenSegment,
    /// End of the segment before the open one.
    previous: Position,
    link: LastHeader,
    synced_to: Position,
    states: BTreeMap<PartitionId, PartitionState>,
    closed: VecDeque<ClosedSegment>,
    buffer: BytesMut,
}

/// The size of a segment, and the entries that were written to it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentContents {
    pub number: u64,
    pub bytes: u64,
    /// The log indexes by partition, also of entries that are no longer kept.
    pub entries: BTreeMap<PartitionId, Range<u64>>,
}

impl Engine {
    /// Starts the engine with a fresh segment, which stays empty until the first
    /// [`Self::write`].
    pub(crate) fn begin(
        files: Arc<dyn Files>,
        metrics: Arc<dyn Metrics>,
        segment_bytes: u64,
        start: Start,
    ) -> Result<Self, FatalError> {
        let segment = create_segment(&*files, &start.salt, start.segment, segment_bytes)?;
        Ok(Self {
            files,
            metrics,
            segment_bytes,
            salt: start.salt,
            mark: start.mark,
            segment,
            previous: start.previous,
            link: start.link,
            synced_to: start.previous,
            states: start.states,
            closed: start.closed,
            buffer: BytesMut::new(),
        })
    }

    pub(crate) fn states(&self) -> &BTreeMap<PartitionId, PartitionState> {
        &self.states
    }

    pub(crate) fn closed(&self) -> &VecDeque<ClosedSegment> {
        &self.closed
    }

    pub(crate) fn position(&self) -> Position {
        Position::new(self.segment.number, self.segment.offset)
    }

    /// Writes the frames as one batch and syncs it. After an error nothing more may be
    /// written: only a restart shows whether the batch is durable.
    pub(crate) fn write(
        &mut self,
        frames: &[&Frame],
    ) -> Result<(IndexUpdates, BatchStats), FatalError> {
        let body: usize = frames.iter().map(|frame| frame.encoded_bytes()).sum();
        let size = (HEADER_BYTES + body) as u64;
        if self.segment.offset > 0 && self.segment.offset + size > self.segment_bytes {
            self.roll()?;
        }

        let (header, bytes, operations) = self.encode(frames);
        let written = self
            .segment
            .file
            .write_parts_at(&bytes.parts(), header.position.offset);
        let written = written.and_then(|()| self.segment.initialise_after(header.end().offset));
        let name = || self.files.path(&self.segment.name).display().to_string();
        written.map_err(|error| FatalError::io("write", name(), error))?;
        let written = Instant::now();
        self.segment
            .file
            .sync()
            .map_err(|error| FatalError::io("fdatasync", name(), error))?;
        let synced = Instant::now();

        // The next batch will link to this one. The high-water mark records where this one
        // ends.
        let end = header.end();
        self.segment.offset = end.offset;
        self.synced_to = end;
        self.link = LastHeader {
            number: header.number,
            crc: header.crc,
        };
        self.mark
            .write(
                HighWater {
                    position: end,
                    batch: header.number,
                },
                &self.salt,
            )
            .map_err(|error| {
                FatalError::io("write", self.files.path(crate::mark::NAME).display(), error)
            })?;

        let stats = BatchStats {
            frames: frames.len(),
            bytes: bytes.len() as u64,
            sync: synced - written,
            queued: 0,
        };
        if bytes.buffer.capacity() <= BUFFER_KEPT_BYTES {
            self.buffer = bytes.buffer;
        }
        let segment_entries =
            BTreeMap::from([(self.segment.number, self.segment.counts.entries())]);
        Ok((
            IndexUpdates {
                operations,
                cursor: end,
                segment_entries,
            },
            stats,
        ))
    }

    /// Encodes the next batch, applies its frames to the partitions' states, and returns
    /// the resulting index changes.
    fn encode(&mut self, frames: &[&Frame]) -> (BatchHeader, BatchBytes, Vec<IndexOperation>) {
        let position = self.position();
        let mut builder = BatchBuilder::new(
            std::mem::take(&mut self.buffer),
            self.segment.seed,
            position,
        );
        if position.offset == 0 {
            self.push_start(&mut builder);
        }
        let mut operations = Vec::with_capacity(frames.len());
        for frame in frames {
            let misfiled = planted_misfiled_vote(frame);
            let frame = misfiled.as_ref().unwrap_or(frame);
            let position = builder.push(frame);
            let state = self.states.entry(frame.partition).or_default();
            take_in(
                frame,
                position,
                state,
                &mut self.segment.counts,
                &mut operations,
            );
        }
        let (header, bytes) = builder.finish(self.link.number + 1, self.synced_to, self.link.crc);
        (header, bytes, operations)
    }

    /// Adds the frames that begin a segment: its start, and a checkpoint of every
    /// partition.
    fn push_start(&self, builder: &mut BatchBuilder) {
        builder.push(&Frame {
            partition: PartitionId(0),
            kind: FrameKind::SegmentStart {
                previous: self.previous.segment,
                previous_end: self.previous.offset,
            },
        });
        for (partition, state) in &self.states {
            let was_idle = |last: &ClosedSegment| !last.footer.0.contains_key(partition);
            if planted!(CheckpointOmitsIdle) && self.closed.back().is_some_and(was_idle) {
                continue;
            }
            builder.push(&state.checkpoint(*partition));
        }
    }

    /// Seals the open segment and creates the next one.
    fn roll(&mut self) -> Result<(), FatalError> {
        let end = self.position();
        let counts = std::mem::take(&mut self.segment.counts);
        write_footer(
            &*self.segment.file,
            self.segment.seed,
            end,
            self.link,
            &counts,
        )
        .map_err(|error| {
            FatalError::io("seal", self.files.path(&self.segment.name).display(), error)
        })?;
        self.closed.push_back(ClosedSegment {
            number: end.segment,
            end: end.offset,
            footer: counts,
        });
        self.previous = end;
        self.segment = create_segment(
            &*self.files,
            &self.salt,
            end.segment + 1,
            self.segment_bytes,
        )?;
        self.metrics.segment_begun();
        Ok(())
    }

    /// Returns the highest log index of `partition` in each closed segment, oldest first. An index
    /// that was truncated and rewritten counts only in the later segment, since a quiet partition
    /// may rewrite it days later.
    pub(crate) fn last_indexes(&self, partition: PartitionId) -> Vec<Option<u64>> {
        let open = self.segment.counts.0.get(&partition);
        let mut later_first = open.map_or(u64::MAX, |counts| counts.first);
        let newest_first = self.closed.iter().rev().map(|segment| {
            let counts = segment
                .footer
                .0
                .get(&partition)
                .filter(|counts| counts.first < later_first)?;
            let last = counts.last.min(later_first - 1);
            later_first = counts.first;
            Some(last)
        });
        let mut indexes: Vec<_> = newest_first.collect();
        indexes.reverse();
        indexes
    }

    /// Returns the newest segment whose number is below `end`.
    pub(crate) fn contents_before(&self, end: u64) -> Option<SegmentContents> {
        let (number, bytes, footer) = if self.segment.number < end {
            (
                self.segment.number,
                self.segment.offset,
                &self.segment.counts,
            )
        } else {
            let earlier = self.closed.partition_point(|segment| segment.number < end);
            let segment = &self.closed[earlier.checked_sub(1)?];
            (segment.number, segment.end, &segment.footer)
        };
        let entries = footer
            .0
            .iter()
            .map(|(id, counts)| (*id, counts.first..counts.last + 1))
            .collect();
        Some(SegmentContents {
            number,
            bytes,
            entries,
        })
    }

    /// Takes the oldest segment out of the log if no partition keeps any of its entries. The
    /// segment's other frames, such as votes, are superseded by the synced checkpoint at the
    /// start of the open segment. The caller removes the file.
    pub(crate) fn take_released(&mut self) -> Option<ClosedSegment> {
        let oldest = self.closed.front()?;
        let kept = oldest.footer.0.iter().any(|(partition, counts)| {
            let state = self.states.get(partition);
            // This walks all segments, so the footer's own bounds are tried first.
            let last = || self.last_indexes(*partition)[0];
            state.is_some_and(|state| {
                state.history.iter().any(|range| {
                    range.start <= counts.last
                        && counts.first < range.end
                        && Some(range.start) <= last()
                })
            })
        });
        if kept || self.segment.offset == 0 {
            return None;
        }
        self.closed.pop_front()
    }

    /// Puts back a segment whose file could not be removed.
    pub(crate) fn put_back(&mut self, released: ClosedSegment) {
        self.closed.push_front(released);
    }
}

/// Returns a vote as if it were partition 0's.
fn planted_misfiled_vote(frame: &Frame) -> Option<Frame> {
    let misfiled = planted!(VotesUnderOneKey) && matches!(frame.kind, FrameKind::Vote(_));
    misfiled.then(|| Frame {
        partition: PartitionId(0),
        kind: frame.kind.clone(),
    })
}

/// Applies a frame to its partition's state and its segment's counts, and adds the
/// resulting index changes to `operations`.
pub(crate) fn take_in(
    frame: &Frame,
    position: Position,
    state: &mut PartitionState,
    counts: &mut Footer,
    operations: &mut Vec<IndexOperation>,
) {
    let partition = frame.partition;
    let range = state.apply(&frame.kind);
    if !range.is_empty() {
        operations.push(IndexOperation::Remove { partition, range });
    }
    match &frame.kind {
        FrameKind::Entry { id, payload } => {
            counts.count(partition, id.index);
            let length =
                u32::try_from(payload.len()).expect("payloads are limited to ENTRY_BYTES_MAX");
            operations.push(IndexOperation::Put {
                partition,
                index: id.index,
                location: Location {
                    position,
                    length,
                    term: id.term,
                    node_id: id.node_id,
                },
            });
        }
        FrameKind::Release { .. } => operations.push(IndexOperation::Release {
            partition,
            before: state.kept_start(),
        }),
        _ => {}
    }
}

fn create_segment(
    files: &dyn Files,
    salt: &[u8; 16],
    number: u64,
    segment_bytes: u64,
) -> Result<OpenSegment, FatalError> {
    let name = file_name(number);
    let failed = |operation, error| FatalError::io(operation, files.path(&name).display(), error);
    // If no file descriptor is free, wait for one. An error would stop the node, and a retry is
    // safe because nothing is written yet.
    let file = with_descriptor(|| files.create(&name)).map_err(|error| failed("create", error))?;
    // Preallocation makes every sync cheaper: on ext4, an fdatasync took 30% less time. The log
    // also works without it, but then a write can fail on a full disk.
    let mut unwritten = 0..segment_bytes;
    if let Err(error) = file.reserve(segment_bytes) {
        unwritten.end = 0;
        tracing::warn!(file = %files.path(&name).display(), %error, "no space was set aside for the segment");
    }
    with_descriptor(|| files.sync_dir(DIR)).map_err(|error| failed("create", error))?;
    let seed = Seed::new(salt, number);
    Ok(OpenSegment {
        number,
        file,
        name,
        seed,
        offset: 0,
        counts: Footer::default(),
        unwritten,
    })
}

/// Seals a segment: writes the footer at `end`, truncates the file after the footer, and
/// syncs the file.
pub(crate) fn write_footer(
    file: &dyn File,
    seed: Seed,
    end: Position,
    link: LastHeader,
    counts: &Footer,
) -> std::io::Result<()> {
    let mut builder = BatchBuilder::new(BytesMut::with_capacity(FRAME_HEADER_BYTES), seed, end);
    builder.push(&Frame {
        partition: PartitionId(0),
        kind: FrameKind::Footer {
            counts: counts.encode(),
        },
    });
    let (header, bytes) = builder.finish(link.number + 1, end, link.crc);
    file.write_parts_at(&bytes.parts(), end.offset)?;
    file.set_size(header.end().offset)?;
    file.sync()
}
