//! Recovery of the log: durable data is kept, a torn tail is cut off, damage is refused.
//!
//! 1. The *floor* is the highest end of a synced batch that the mark or any batch header
//!    records.
//! 2. Segments are followed backwards from the newest one whose first batch is whole. Any
//!    other segment was never synced, or was superseded.
//! 3. Everything after the newest checkpoint below the floor is read. A fault below the
//!    floor is damage, and the node refuses to start. The first fault above the floor is
//!    the torn tail.
//! 4. Valid frames above the floor are written to a fresh segment and synced before they
//!    are used: after a kill or a failed sync, the page cache may show data that is not on
//!    the disk. The fresh segment's first batch holds all of these frames, so it replaces
//!    the old ones atomically.

mod chain;
mod context;
mod replay;
mod scan;

use chain::Chain;
pub(crate) use chain::floor;
pub(crate) use context::{Context, States};
use rangemap::RangeSet;
pub(crate) use replay::{ReplayError, bring_up_to_date, frames};

use crate::engine::{ClosedSegment, Engine, Start};
use crate::error::OpenError;
use crate::identity;
use crate::index::IndexUpdates;
use crate::mark::{self, Mark};
use crate::open_segment::write_footer;
use crate::options::TailCut;
use crate::segment::{
    DIR, Footer, Frame, FrameKind, LastHeader, Position, Seed, file_name, number_of,
};
use crate::state::PartitionState;
use std::collections::{BTreeMap, VecDeque};

/// The log, ready to be continued.
pub(crate) struct Recovered {
    pub engine: Engine,
    /// The index changes that follow from the engine's first batch.
    pub first_batch: IndexUpdates,
    pub cut: Option<TailCut>,
    pub frames_rewritten: usize,
    pub fresh: bool,
    pub log_bytes: u64,
}

/// The log as it stands on the disk, before anything is written.
pub(crate) struct Survey {
    chain: Chain,
    /// The partitions' states at the floor.
    pub base: States,
    /// The valid frames above the floor.
    pub above: Vec<Frame>,
    /// The partitions' states after the frames in `above`.
    pub full: States,
    /// End of the part of the log that stays as it is. Everything after it is rewritten.
    /// Segment 0 if nothing stays.
    pub kept_end: Position,
    /// The last batch before `kept_end`.
    link: LastHeader,
    pub cut: Option<TailCut>,
    /// The segments up to `kept_end`.
    pub closed: VecDeque<ClosedSegment>,
    /// Numbers of the closed segments without a footer.
    pub unsealed: Vec<u64>,
}

impl Survey {
    /// The segments of the log with their ends, oldest first; the newest segment has no end
    /// yet.
    pub(crate) fn segments(&self) -> Vec<(u64, Option<u64>)> {
        self.chain.segments()
    }
}

/// Facts about the directory that are known from files other than the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PriorKnowledge {
    /// Whether the log was in use before, so that its absence is a loss.
    pub in_use: bool,
    pub identified: bool,
}

pub(crate) fn recover(
    context: &Context<'_>,
    known: PriorKnowledge,
) -> Result<Recovered, OpenError> {
    // Find the log as it stands.
    let Listing { numbers, strays } = list_segments(context)?;
    for stray in strays {
        tracing::warn!(
            stray = %context.files.path(DIR).join(stray).display(),
            "this file is not a segment and is ignored; move it away"
        );
    }
    let (mark, marked) = open_mark(context, known.in_use)?;
    let floor = floor(context, &numbers, marked)?;
    let Some(found) = survey(context, &numbers, floor, known.in_use)? else {
        let start = Start {
            salt: context.salt,
            segment: numbers.last().map_or(1, |last| last + 1),
            previous: Position::default(),
            link: LastHeader { number: 0, crc: 0 },
            states: BTreeMap::new(),
            closed: VecDeque::new(),
            mark,
        };
        let mut recovered = begin(context, start, &[])?;
        remove_strays(context, &recovered.engine, &numbers, &[])?;
        recovered.fresh = true;
        return Ok(recovered);
    };

    check_identity(context, &found.full, known.identified)?;
    if let Some(cut) = &found.cut {
        tracing::warn!(
            file = cut.file,
            position = cut.position,
            reason = cut.reason,
            "cut a torn tail, which was never acknowledged"
        );
    }

    // Continue the log in a fresh segment, which begins with the valid frames above the
    // floor.
    let kept: Vec<u64> = found.closed.iter().map(|segment| segment.number).collect();
    let newest = numbers.last().copied().unwrap_or(0).max(floor.segment);
    let start = Start {
        salt: context.salt,
        segment: newest + 1,
        previous: found.kept_end,
        link: found.link,
        states: found.base,
        closed: found.closed,
        mark,
    };
    let mut recovered = begin(context, start, &found.above)?;
    recovered.cut = found.cut;

    // The fresh segment is synced, so it is now safe to seal the old segments and remove the
    // superseded ones.
    for number in found.unsealed {
        seal(context, number, recovered.engine.closed())?;
    }
    remove_strays(context, &recovered.engine, &numbers, &kept)?;
    // Remove released segments at once: on a full disk, startup needs their space.
    let released = std::iter::from_fn(|| recovered.engine.take_released());
    let released: Vec<u64> = released.map(|segment| segment.number).collect();
    remove_segments(context, &recovered.engine, &released)?;
    recovered.log_bytes = recovered
        .engine
        .closed()
        .iter()
        .map(|segment| segment.end)
        .sum::<u64>()
        + recovered.engine.position().offset;
    Ok(recovered)
}

/// Opens the high-water mark; also returns the synced position that it records.
fn open_mark(context: &Context<'_>, in_use: bool) -> Result<(Mark, Position), OpenError> {
    let files = &**context.files;
    let (mark, slots) =
        Mark::open(files, &context.salt).map_err(files.failed("open", mark::NAME))?;
    let file = files.path(mark::NAME).display().to_string();
    let high_water = slots.best();
    if high_water.is_some() && slots.damaged() {
        tracing::warn!(
            %file,
            "one of the two slots of the high-water mark is damaged; the other one counts, and it is rewritten"
        );
    }
    if in_use && high_water.is_none() {
        tracing::warn!(
            %file,
            "the high-water mark is missing or damaged, as after a power cut; it is rewritten"
        );
    }
    let marked = high_water.map(|high_water| high_water.position);
    Ok((mark, marked.unwrap_or_default()))
}

/// Refuses a directory that has a vote or an entry but no identity. A node saves its identity
/// before its first vote or entry, so the identity must have been lost. With a new identity,
/// the node could vote twice, or serve another cluster's data.
pub(crate) fn check_identity(
    context: &Context<'_>,
    states: &States,
    identified: bool,
) -> Result<(), OpenError> {
    let used = |state: &PartitionState| state.vote.is_some() || state.last.is_some();
    if identified || !states.values().any(used) {
        return Ok(());
    }
    let what = "the node's identity is missing, though the log is in use";
    Err(context.files.damaged(identity::NAME, 0, what))
}

/// The contents of the segments' directory.
pub(crate) struct Listing {
    /// The numbers of the segments, ascending.
    pub numbers: Vec<u64>,
    /// The names of files that are not segments.
    pub strays: Vec<String>,
}

pub(crate) fn list_segments(context: &Context<'_>) -> Result<Listing, OpenError> {
    let files = &**context.files;
    let listed = files.list(DIR).map_err(files.failed("list", DIR))?;
    let (segments, strays): (Vec<_>, Vec<_>) = listed
        .into_iter()
        .partition(|name| number_of(name).is_some());
    let mut numbers: Vec<u64> = segments.iter().filter_map(|name| number_of(name)).collect();
    numbers.sort_unstable();
    Ok(Listing { numbers, strays })
}

/// Surveys the log without writing anything; `None` if there is no log yet.
pub(crate) fn survey(
    context: &Context<'_>,
    numbers: &[u64],
    floor: Position,
    in_use: bool,
) -> Result<Option<Survey>, OpenError> {
    let Some(chain) = chain::follow(context, numbers, floor)? else {
        if in_use {
            return Err(context.damaged(
                Position::new(numbers.last().copied().unwrap_or(1), 0),
                "the log was in use, and none of its segments can be read",
            ));
        }
        return Ok(None);
    };
    let scan::Scan {
        base,
        above,
        kept_end,
        link,
        cut,
    } = scan::scan(context, &chain, floor)?;
    let mut closed = VecDeque::new();
    let mut unsealed = Vec::new();
    for (number, end) in chain.up_to(kept_end) {
        let (footer, sealed) = load_footer(context, number, end)?;
        closed.push_back(ClosedSegment {
            number,
            end,
            footer,
        });
        if !sealed {
            unsealed.push(number);
        }
    }
    let mut full = base.clone();
    for frame in &above {
        full.entry(frame.partition).or_default().apply(&frame.kind);
    }
    check_history(context, &chain, &closed, &above, &full)?;
    Ok(Some(Survey {
        chain,
        base,
        above,
        full,
        kept_end,
        link,
        cut,
        closed,
        unsealed,
    }))
}

/// Checks that every kept entry is in some segment. Older segments may be gone, but only if
/// none of their entries is still kept.
fn check_history(
    context: &Context<'_>,
    chain: &Chain,
    closed: &VecDeque<ClosedSegment>,
    above: &[Frame],
    states: &States,
) -> Result<(), OpenError> {
    for (partition, state) in states {
        let mut held = RangeSet::default();
        for counts in closed
            .iter()
            .filter_map(|segment| segment.footer.0.get(partition))
        {
            held.extend(Some(counts.first..counts.last + 1).filter(|it| !it.is_empty()));
        }
        for frame in above.iter().filter(|frame| frame.partition == *partition) {
            if let FrameKind::Entry { id, .. } = &frame.kind {
                held.insert(id.index..id.index + 1);
            }
        }
        if let Some(lost) = state
            .history
            .iter()
            .find_map(|range| held.gaps(range).next())
        {
            let what = format!(
                "the segment is missing, and with it entries {} to {} of partition {partition}",
                lost.start,
                lost.end - 1
            );
            let missing = chain.before_oldest();
            return Err(context.damaged(Position::new(missing.segment, 0), what));
        }
    }
    Ok(())
}

/// Creates the fresh segment and writes its first batch. If the disk is too full for that,
/// the segment is removed again.
fn begin(context: &Context<'_>, start: Start, above: &[Frame]) -> Result<Recovered, OpenError> {
    let name = file_name(start.segment);
    write_first_batch(context, start, above).inspect_err(|error| {
        if error.is_disk_full() {
            // Nothing in the segment was acknowledged. If it cannot be removed, the next
            // start that has room removes it.
            context.files.remove(&name).ok();
        }
    })
}

fn write_first_batch(
    context: &Context<'_>,
    start: Start,
    above: &[Frame],
) -> Result<Recovered, OpenError> {
    let metrics = context.options.metrics.clone();
    let mut engine = Engine::begin(
        context.files.clone(),
        metrics,
        context.options.segment_bytes,
        start,
    )
    .map_err(|error| context.fatal(error))?;
    let frames: Vec<_> = above.iter().collect();
    let (first_batch, _) = engine
        .write(&frames)
        .map_err(|error| context.fatal(error))?;
    let log_bytes = engine.position().offset;
    Ok(Recovered {
        engine,
        first_batch,
        cut: None,
        frames_rewritten: above.len(),
        fresh: false,
        log_bytes,
    })
}

/// Loads the counts of a closed segment from its footer, or by reading the segment. Also
/// returns whether it is sealed.
fn load_footer(context: &Context<'_>, number: u64, end: u64) -> Result<(Footer, bool), OpenError> {
    let mut reader = context.reader(number)?;
    reader.seek(end);
    let found = reader.footer().map_err(context.io("read", number))?;
    if let Some(footer) = found.and_then(|bytes| Footer::decode(&bytes)) {
        return Ok((footer, true));
    }
    let mut footer = Footer::default();
    frames(context, number, Some(end), &mut |_, _, frame| {
        if let FrameKind::Entry { id, .. } = &frame.kind {
            footer.count(frame.partition, id.index);
        }
    })?;
    Ok((footer, false))
}

fn seal(
    context: &Context<'_>,
    number: u64,
    closed: &VecDeque<ClosedSegment>,
) -> Result<(), OpenError> {
    let Some(segment) = closed.iter().find(|segment| segment.number == number) else {
        return Ok(());
    };
    let end = segment.end;
    let link = replay::link_at(context, number, end)?;
    let file = context.open(number)?;
    let position = Position::new(number, end);
    write_footer(
        &*file,
        Seed::new(&context.salt, number),
        position,
        link,
        &segment.footer,
    )
    .map_err(context.io("seal", number))
}

/// Removes segments that are not part of the log: they were never synced, or their content
/// was rewritten.
fn remove_strays(
    context: &Context<'_>,
    engine: &Engine,
    numbers: &[u64],
    kept: &[u64],
) -> Result<(), OpenError> {
    let strays = numbers.iter().filter(|number| !kept.contains(number));
    let strays: Vec<u64> = strays.copied().collect();
    for number in &strays {
        tracing::info!(
            file = context.path(*number),
            "removing a segment that holds nothing of the log"
        );
    }
    remove_segments(context, engine, &strays)
}

/// Removes the files of the segments, in the given order.
fn remove_segments(
    context: &Context<'_>,
    engine: &Engine,
    numbers: &[u64],
) -> Result<(), OpenError> {
    for number in numbers {
        engine.assert_spare(*number);
        context
            .files
            .remove(&file_name(*number))
            .map_err(context.io("remove", *number))?;
    }
    if let Some(last) = numbers.last() {
        let synced = context.files.sync_dir(DIR);
        synced.map_err(context.io("sync the removal of", *last))?;
    }
    Ok(())
}
