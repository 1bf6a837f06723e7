//! The search for the floor (the end of the data known to be synced) and for the segments that
//! make up the log.

use super::context::{Context, States};
use crate::error::OpenError;
use crate::segment::{FrameKind, Next, Position, Seed, find_headers};
use crate::state::PartitionState;

/// The start of a segment: its first batch, verified whole.
#[derive(Debug)]
pub(crate) struct Head {
    pub number: u64,
    /// End of the segment before this one; segment 0 if there is none.
    pub previous: Position,
    /// End of the first batch.
    pub first_end: Position,
    pub first_number: u64,
    pub first_previous_crc: u32,
    /// The partitions' states at the start of the segment.
    pub states: States,
    /// Whether the first batch holds more than the checkpoint.
    pub has_operations: bool,
}

/// The segments of the log, oldest first.
pub(crate) struct Chain {
    pub heads: Vec<Head>,
    /// The end of the removed segment that preceded the oldest one; `None` if the oldest
    /// segment never had a predecessor.
    missing: Option<Position>,
}

/// Finds the end of the last batch that is known to be synced. Only the newest segment with
/// a valid header matters, since the headers in older segments record lower positions.
pub(crate) fn floor(
    context: &Context<'_>,
    numbers: &[u64],
    marked: Position,
) -> Result<Position, OpenError> {
    for number in numbers.iter().rev() {
        let file = context.open(*number)?;
        let headers = find_headers(&*file, Seed::new(&context.salt, *number), *number)
            .map_err(context.io("read", *number))?;
        if let Some(known) = headers.iter().map(|header| header.synced_to).max() {
            return Ok(marked.max(known));
        }
    }
    Ok(marked)
}

/// Follows the log backwards from its newest segment; `None` if no segment has an undamaged
/// first batch.
pub(super) fn follow(
    context: &Context<'_>,
    numbers: &[u64],
    floor: Position,
) -> Result<Option<Chain>, OpenError> {
    let mut newest = None;
    for number in numbers.iter().rev() {
        match read_head(context, *number)? {
            Ok(head) => {
                newest = Some(head);
                break;
            }
            Err((position, reason)) if floor.segment == *number && floor.offset > 0 => {
                return Err(context.damaged(
                    position,
                    format!("{reason}, and the log was synced through {floor}; the segment's start and all after it is missing"),
                ));
            }
            Err(_) => {}
        }
    }
    let reached = newest.as_ref().map_or(0, |head| head.number);
    if floor.segment > reached {
        let what = format!(
            "the log was synced through {floor}, and this segment is missing or has no valid start"
        );
        return Err(context.damaged(Position::new(floor.segment, 0), what));
    }
    let Some(newest) = newest else {
        return Ok(None);
    };

    let mut heads = vec![newest];
    let mut missing = None;
    while let Some(previous) = heads
        .last()
        .map(|head| head.previous)
        .filter(|previous| previous.segment > 0)
    {
        if numbers.binary_search(&previous.segment).is_err() {
            missing = Some(previous);
            break;
        }
        match read_head(context, previous.segment)? {
            Ok(head) => heads.push(head),
            Err((position, reason)) => {
                let what = format!("{reason}; the segment's first entries cannot be read");
                return Err(context.damaged(position, what));
            }
        }
    }
    heads.reverse();
    Ok(Some(Chain { heads, missing }))
}

type HeadError = (Position, String);

/// Reads a segment's first batch; the inner error says why it is not whole.
fn read_head(context: &Context<'_>, number: u64) -> Result<Result<Head, HeadError>, OpenError> {
    let mut reader = context.reader(number)?;
    let start = reader.position();
    let batch = match reader.next_batch().map_err(context.io("read", number))? {
        Next::Batch(batch) => batch,
        Next::Stop { reason, .. } => return Ok(Err((start, reason.to_owned()))),
    };
    if let Some((offset, reason)) = batch.fault {
        return Ok(Err((Position::new(number, offset), reason.to_owned())));
    }
    let Some((
        _,
        crate::segment::Frame {
            kind:
                FrameKind::SegmentStart {
                    previous,
                    previous_end,
                },
            ..
        },
    )) = batch.frames.first()
    else {
        return Ok(Err((
            start,
            "the segment does not begin with its start frame".to_owned(),
        )));
    };
    let mut states = States::new();
    for (offset, frame) in &batch.frames {
        if let FrameKind::Checkpoint { state } = &frame.kind {
            let Ok(state) = PartitionState::from_checkpoint(state.clone()) else {
                let position = Position::new(number, *offset);
                return Ok(Err((
                    position,
                    "the checkpoint cannot be decoded".to_owned(),
                )));
            };
            states.insert(frame.partition, state);
        }
    }
    Ok(Ok(Head {
        number,
        previous: Position::new(*previous, *previous_end),
        first_end: batch.header.end(),
        first_number: batch.header.number,
        first_previous_crc: batch.header.previous_crc,
        states,
        has_operations: batch.frames.iter().any(|(_, frame)| frame.is_operation()),
    }))
}

impl Chain {
    /// The segments with their ends; the newest segment has no end yet.
    pub(crate) fn segments(&self) -> Vec<(u64, Option<u64>)> {
        let ends = self
            .heads
            .iter()
            .skip(1)
            .map(|next| Some(next.previous.offset))
            .chain([None]);
        self.heads
            .iter()
            .map(|head| head.number)
            .zip(ends)
            .collect()
    }

    /// The segments up to a place in the log, with their ends, oldest first.
    pub(super) fn up_to(&self, end: Position) -> Vec<(u64, u64)> {
        let segments = self.segments();
        let upto = segments.iter().filter(|(number, _)| *number <= end.segment);
        upto.map(|(number, stop)| {
            (
                *number,
                if *number == end.segment {
                    end.offset
                } else {
                    stop.unwrap_or(0)
                },
            )
        })
        .collect()
    }

    /// The end of the oldest segment's predecessor. If there never was one, the start of the
    /// oldest segment.
    pub(super) fn before_oldest(&self) -> Position {
        let oldest = self.heads.first().map_or(0, |head| head.number);
        self.missing.unwrap_or(Position::new(oldest, 0))
    }
}
