//! The checkers of I22 to I25.

use huntlog_client::Cut;
use huntlog_client::proto::CommittedEvent;
use huntlog_client::proto::event::Kind;
use huntlog_ids::LogId;

use super::{BackupRun, RestoredPartition, SESSION};

fn require(holds: bool, violation: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(violation)
}

/// I22: each run ends at an entry of the final `log`, and not before what it has to hold.
pub(super) fn complete(runs: &[BackupRun], partition: u32, log: &[LogId]) -> Result<(), String> {
    runs.iter().try_for_each(|run| {
        let (end, required) = (run.ends[partition as usize], run.required[partition as usize]);
        let end = end.ok_or(format!("I22: a backup lacks partition {partition}"))?;
        require(end.index >= required, || {
            format!("I22: a backup of partition {partition} ends at {end}, and index {required} was acknowledged before it began")
        })?;
        let is_deleted = log.first().is_none_or(|first| end.index < first.index);
        require(is_deleted || log.contains(&end), || {
            format!("I22: a backup of partition {partition} ends at {end}, which was never committed")
        })
    })
}

/// Returns whether `after` is the event `before` of `log`. A cut before an erasure brings its texts
/// and its metadata back.
fn is_restored(before: &CommittedEvent, after: &CommittedEvent, log: &[CommittedEvent]) -> bool {
    let blanked = || CommittedEvent {
        event: before.event.clone(),
        erased: true,
        ..after.clone()
    };
    // An event whose texts stay is not marked.
    let without_metadata = || {
        let mut after = after.clone();
        after.event.get_or_insert_default().metadata.clear();
        after
    };
    before == after
        || before.erased && *before == blanked()
        || *before == without_metadata() && has_erasure_of(before, log)
}

/// Returns whether `log` erases the player of `committed`, or deletes its hunt.
fn has_erasure_of(committed: &CommittedEvent, log: &[CommittedEvent]) -> bool {
    let event = committed.event.clone().unwrap_or_default();
    let mut events = log.iter().flat_map(|it| &it.event);
    events.any(|it| match it.kind {
        Some(Kind::PlayerErased(_)) => it.hunt == event.hunt && it.player == event.player,
        Some(Kind::HuntDeleted(_)) => it.hunt == event.hunt,
        _ => false,
    })
}

/// I23: through the cut, the restored events are the original ones, and a cut at a time separates
/// the events up to that time from the later ones. Each side has what its cluster retains.
pub(super) fn prefix(
    restored: &RestoredPartition,
    to_time_ms: Option<u64>,
    before: &[CommittedEvent],
    after: &[CommittedEvent],
) -> Result<(), String> {
    let (partition, cut) = (restored.partition, restored.cut());
    require(
        to_time_ms.is_none_or(|it| restored.cut_time_ms <= it),
        || {
            format!(
                "I23: partition {partition} is cut at {} ms, after {to_time_ms:?}",
                restored.cut_time_ms
            )
        },
    )?;
    let first_offset = after.first().map_or(u64::MAX, |it| it.offset);
    before.iter().try_for_each(|event| {
        let is_kept = event.log_index <= cut.log_index;
        let time = event.committed_at.unwrap_or_default();
        let time_ms = (time.seconds * 1_000 + i64::from(time.nanos) / 1_000_000).unsigned_abs();
        let position = event.offset.checked_sub(first_offset).filter(|_| is_kept);
        let holds = is_kept == (event.offset < cut.offset)
            && to_time_ms.is_none_or(|to_ms| is_kept == (time_ms <= to_ms))
            && position.is_none_or(|it| usize::try_from(it).ok().and_then(|it| after.get(it)).is_some_and(|it| is_restored(event, it, before)));
        require(holds, || {
            format!("I23: partition {partition} is restored to {cut:?} for the time {to_time_ms:?}, which does not fit {event:?}")
        })
    })
}

/// I23 and I25: the session's last sequence separates the batches through the cut from the lost
/// ones. One batch after the acknowledged ones can have been in flight.
pub(super) fn accounted(
    restored: &RestoredPartition,
    acknowledged: &[u64],
    last_sequence: u64,
) -> Result<(), String> {
    let cut = restored.cut().log_index;
    let mut known = (1..).zip(acknowledged).filter(|(_, index)| **index > 0);
    let wrong = known.find(|(sequence, index)| (**index <= cut) != (*sequence <= last_sequence));
    require(
        wrong.is_none() && last_sequence <= acknowledged.len() as u64 + 1,
        || {
            format!(
                "I23: the last sequence of partition {} is {last_sequence} after a cut at index {cut}, which does not fit the batch and index {wrong:?}",
                restored.partition
            )
        },
    )
}

/// I24: a new epoch or fence exceeds all old ones.
pub(super) fn above(token: u64, old_max: u64) -> Result<(), String> {
    require(token > old_max, || {
        format!("I24: the restored cluster issues {token}, and an earlier one issued {old_max}")
    })
}

/// I24 and I25: `who` was refused with this cut, or served if `expected` is `None`.
pub(super) fn told(
    invariant: &str,
    who: &str,
    response: Result<Option<Cut>, String>,
    expected: Option<Cut>,
) -> Result<(), String> {
    require(response == Ok(expected), || {
        format!("{invariant}: {who} got {response:?} instead of {expected:?}")
    })
}

/// I25: after the resubmission, the retained log has each batch through `last_sequence` once.
pub(super) fn once(events: &[CommittedEvent], last_sequence: u64) -> Result<(), String> {
    let own = events.iter().filter(|event| event.session == SESSION);
    let found = Vec::from_iter(own.map(|event| event.sequence));
    let is_whole = events.first().is_some_and(|event| event.offset == 0);
    let first = found.first().copied().filter(|_| !is_whole).unwrap_or(1);
    require(found.iter().copied().eq(first..=last_sequence), || {
        format!(
            "I25: after resubmitting through {last_sequence}, the log has the batches {found:?}"
        )
    })
}
