//! The replay of segments, which brings the index up to date.

use super::context::Context;
use crate::engine::take_in;
use crate::error::OpenError;
use crate::index::{Index, IndexError, IndexUpdates, IndexWriter};
use crate::options::OpenStep;
use crate::segment::{Footer, Frame, FrameKind, LastHeader, Next, Position};
use crate::state::PartitionState;
use huntlog_ids::PartitionId;
use std::collections::BTreeMap;

/// Calls `visit` for every frame of a segment up to `end`. The arguments are the end of the
/// frame's batch, the frame's offset, and the frame. Any fault counts as damage, never as a
/// torn tail.
pub(crate) fn frames(
    context: &Context<'_>,
    number: u64,
    end: Option<u64>,
    visit: &mut dyn FnMut(Position, u64, &Frame),
) -> Result<Option<LastHeader>, OpenError> {
    let mut reader = context.reader(number)?;
    loop {
        let start = reader.position();
        if end.is_some_and(|end| start.offset >= end) {
            return Ok(reader.link());
        }
        let fault = match reader.next_batch().map_err(context.io("read", number))? {
            Next::Batch(batch) => {
                for (offset, frame) in &batch.frames {
                    visit(batch.header.end(), *offset, frame);
                }
                match batch.fault {
                    None => continue,
                    Some((offset, reason)) => (Position::new(number, offset), reason),
                }
            }
            Next::Stop { reason, .. } => (start, reason),
        };
        let (position, reason) = fault;
        return Err(context.damaged(
            position,
            format!("{reason}; synced entries of this segment cannot be read"),
        ));
    }
}

/// Finds the batch that ends at `end`. The caller cuts the segment there, so `end` must not be
/// inside a batch.
pub(super) fn link_at(
    context: &Context<'_>,
    number: u64,
    end: u64,
) -> Result<LastHeader, OpenError> {
    let mut reached = 0;
    let link = frames(context, number, Some(end), &mut |batch_end, _, _| {
        reached = batch_end.offset
    })?;
    if reached > end {
        let what = "the segment is said to end here, inside a batch";
        return Err(context.damaged(Position::new(number, end), what.to_owned()));
    }
    Ok(link.unwrap_or(LastHeader { number: 0, crc: 0 }))
}

/// The reason the index was not brought up to date.
#[derive(derive_more::From)]
pub(crate) enum ReplayError {
    Log(OpenError),
    /// The index is at fault and has to be rebuilt, unless the disk is full.
    Index(IndexError),
}

/// Adds the frames that the index lacks: those after its cursor, then those of `first_batch`.
/// Returns their number.
///
/// `closed` lists the closed segments as (segment number, end position, entry count). The
/// finished index is checked against these counts.
pub(crate) fn bring_up_to_date(
    context: &Context<'_>,
    index: &Index,
    closed: &[(u64, u64, u64)],
    first_batch: &IndexUpdates,
    step: OpenStep,
) -> Result<usize, ReplayError> {
    let cursor = index.cursor()?.unwrap_or_default();
    let mut replayed = first_batch.operations.len();
    let todo: Vec<_> = closed
        .iter()
        .filter(|(number, end, _)| {
            *number > cursor.segment || (*number == cursor.segment && *end > cursor.offset)
        })
        .collect();
    let all: u64 = todo.iter().map(|(_, end, _)| end).sum();
    let mut done = 0;
    let mut writer = IndexWriter::new(index);
    // If recovery moved the last frames to a new segment, the cursor can be beyond the old
    // segment's end, and the segment's entry count in the index can be too high. Correct
    // both.
    let cut = closed
        .iter()
        .find(|(number, end, _)| *number == cursor.segment && *end < cursor.offset);
    if let Some((number, end, entries)) = cut {
        writer.updates(&IndexUpdates {
            operations: Vec::new(),
            cursor: Position::new(*number, *end),
            segment_entries: BTreeMap::from([(*number, *entries)]),
        })?;
    }
    for (number, end, _) in todo {
        context.progress(step, done, all);
        let updates = updates_of(context, *number, *end, cursor, &mut replayed)?;
        writer.updates(&updates)?;
        done += end;
    }
    writer.updates(first_batch)?;
    writer.flush()?;
    context.progress(step, all, all);
    for (number, _, entries) in closed {
        let indexed = index.segment_entries(*number)?;
        if indexed != *entries {
            let reason = format!("it has {indexed} of the {entries} entries in segment {number}");
            return Err(ReplayError::Index(IndexError::Damage(reason)));
        }
    }
    Ok(replayed)
}

/// Reads one segment, and returns the index changes that follow from its frames after the
/// cursor.
fn updates_of(
    context: &Context<'_>,
    number: u64,
    end: u64,
    cursor: Position,
    replayed: &mut usize,
) -> Result<IndexUpdates, OpenError> {
    let mut operations = Vec::new();
    let mut counts = Footer::default();
    let mut states: BTreeMap<PartitionId, PartitionState> = BTreeMap::new();
    frames(
        context,
        number,
        Some(end),
        &mut |batch_end, offset, frame| {
            let position = Position::new(number, offset);
            let state = states.entry(frame.partition).or_default();
            if let FrameKind::Checkpoint { state: checkpoint } = &frame.kind {
                // The checkpoint was verified when the segment's head was read.
                *state = PartitionState::from_checkpoint(checkpoint.clone()).unwrap_or_default();
            }
            let known = operations.len();
            take_in(frame, position, state, &mut counts, &mut operations);
            if batch_end <= cursor {
                operations.truncate(known);
            } else {
                *replayed += 1;
            }
        },
    )?;
    Ok(IndexUpdates {
        operations,
        cursor: Position::new(number, end),
        segment_entries: BTreeMap::from([(number, counts.entries())]),
    })
}
