//! The segment engine: a step function that turns queued operations into one batch, written
//! and synced.
//!
//! The engine has no thread of its own, and reads the clock only for metrics. In
//! production, one writer thread drives it; in the simulation, the caller does.

use crate::error::FatalError;
use crate::files::Files;
use crate::index::{IndexOperation, IndexUpdates, Location};
use crate::mark::{HighWater, Mark};
use crate::open_segment::OpenSegment;
use crate::options::{BatchStats, Metrics};
use crate::segment::{
    BatchBuilder, BatchBytes, BatchHeader, Footer, Frame, FrameKind, HEADER_BYTES, LastHeader,
    Position, file_name,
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

/// A segment to which nothing more is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClosedSegment {
    pub number: u64,
    /// End of the last batch; the footer, if any, follows it.
    pub end: u64,
    pub footer: Footer,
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
        let segment = OpenSegment::create(
            &*files,
            &start.salt,
            start.segment,
            start.previous,
            segment_bytes,
        )?;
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
        self.segment.end()
    }

    /// Asserts that the segment `number` can be deleted: it is no part of the log, and a later
    /// segment has a synced checkpoint.
    pub(crate) fn assert_spare(&self, number: u64) {
        let closed = self.closed.binary_search_by_key(&number, |it| it.number);
        assert!(
            closed.is_err() && number < self.synced_to.segment,
            "segment {number} would be deleted, but the log needs it"
        );
    }

    /// Returns a function that wraps the I/O error of an operation on the open segment.
    fn failed(&self, operation: &'static str) -> impl Fn(std::io::Error) -> FatalError {
        move |error| {
            let file = self.files.path(&file_name(self.position().segment));
            FatalError::io(operation, file.display(), error)
        }
    }

    /// Writes the frames as one batch and syncs it. After an error nothing more may be
    /// written: only a restart shows whether the batch is durable.
    pub(crate) fn write(
        &mut self,
        frames: &[&Frame],
    ) -> Result<(IndexUpdates, BatchStats), FatalError> {
        let body: usize = frames.iter().map(|frame| frame.encoded_bytes()).sum();
        let size = (HEADER_BYTES + body) as u64;
        let offset = self.position().offset;
        if offset > 0 && offset + size > self.segment_bytes {
            self.roll()?;
        }

        let (header, bytes, operations) = self.encode(frames);
        let appended = self.segment.append(&header, &bytes);
        appended.map_err(self.failed("write"))?;
        let written = Instant::now();
        self.segment.sync().map_err(self.failed("fdatasync"))?;
        let synced = Instant::now();

        // The next batch will link to this one. The high-water mark records where this one
        // ends.
        let end = header.end();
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
        let segment_entries = BTreeMap::from([(end.segment, self.segment.counts.entries())]);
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
        self.segment.seal(self.link).map_err(self.failed("seal"))?;
        self.closed.push_back(ClosedSegment {
            number: end.segment,
            end: end.offset,
            footer: std::mem::take(&mut self.segment.counts),
        });
        self.previous = end;
        self.segment = OpenSegment::create(
            &*self.files,
            &self.salt,
            end.segment + 1,
            end,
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
        let open = self.position();
        let (number, bytes, footer) = if open.segment < end {
            (open.segment, open.offset, &self.segment.counts)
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
        if kept || self.synced_to.segment < self.position().segment {
            return None;
        }
        let released = self.closed.pop_front()?;
        self.assert_spare(released.number);
        Some(released)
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
