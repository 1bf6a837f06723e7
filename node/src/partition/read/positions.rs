//! Finding the entry of an offset, a time or a revision, by binary search over the records.

use std::ops::Range;
use std::sync::Arc;

use huntlog_machine::committed::Filter;
use huntlog_machine::past::PastError;
use huntlog_machine::{Hunt, Machine, RecordHeader, View};

use super::disk::{ReadEventsError, earliest_index, earliest_on_disk, record_header};
use super::tail::AppliedMark;
use crate::partition::Partition;
use crate::partition::replica::Replica;

/// Returns the log index of the entry that holds `offset`, or of the next one if there is none yet.
pub(super) async fn index_of_offset(
    replica: &Arc<Replica>,
    offset: u64,
    mark: AppliedMark,
) -> Result<u64, ReadEventsError> {
    if offset >= mark.end_offset {
        return Ok(mark.next_index);
    }
    // Entries that retention has deleted may still be in memory. They count as deleted.
    let is_kept = |index: &u64| *index >= replica.log().history_start();
    if let Some(index) = replica.tail().index_of_offset(offset).filter(is_kept) {
        return Ok(index);
    }
    on_disk(replica, move |replica| {
        let (start, earliest) = earliest_on_disk(replica, mark)?;
        *replica.earliest_read.lock() = Some((start, earliest));
        if offset < earliest {
            return Err(ReadEventsError::BeforeHistory {
                asked: offset,
                earliest,
            });
        }
        let is_before = |header: RecordHeader| header.first_offset + header.accepted <= offset;
        partition_point(replica, start..mark.next_index, is_before)
    })
    .await
}

pub(crate) enum TimeLookup {
    /// The first offset that was committed at the time or later.
    Offset(u64),
    /// This node's history begins here, so earlier events may be of that time too.
    NotAfterStart { offset: u64, time_ms: u64 },
}

pub(crate) async fn offset_of_time(
    replica: &Arc<Replica>,
    time_ms: u64,
) -> Result<TimeLookup, ReadEventsError> {
    let mark = replica.tail().mark();
    if time_ms > mark.time_ms {
        return Ok(TimeLookup::Offset(mark.end_offset));
    }
    on_disk(replica, move |replica| {
        let entries = earliest_index(replica, mark)..mark.next_index;
        let index = partition_point(replica, entries.clone(), |it| it.time_ms < time_ms)?;
        let (offset, time_ms) = match index < entries.end {
            true => record_header(replica, index).map(|it| (it.first_offset, it.time_ms))?,
            false => (mark.end_offset, mark.time_ms),
        };
        Ok(match index > entries.start || offset == 0 {
            true => TimeLookup::Offset(offset),
            false => TimeLookup::NotAfterStart { offset, time_ms },
        })
    })
    .await
}

/// Returns the offset of the event of `hunt` that has `revision`, if this node's history has it.
pub(crate) async fn offset_of_revision(
    partition: &Partition,
    view: &View,
    hunt: &Hunt,
    revision: u64,
) -> Result<Option<u64>, PastError<ReadEventsError>> {
    let mut past = partition.archive(hunt.id(), false).into_past(view, hunt);
    let search = on_disk(partition.replica(), move |_| {
        Ok(past.find_revision(revision))
    });
    let found = search.await.map_err(PastError::Archive)??;
    Ok(found.map(|(_, offset)| offset))
}

/// Whether no event from before this node's history can match `filter`.
pub(crate) fn has_whole_history(replica: &Replica, filter: &Filter) -> bool {
    let first_kept = earliest_index(replica, replica.tail().mark());
    let view = replica.machine().view().clone();
    // The state of a replica that has been unloaded rules nothing out.
    let applied_end = view.last_applied().map_or(0, |id| id.index + 1);
    applied_end >= first_kept.max(1) && !view.may_match_before(filter, first_kept)
}

impl Partition {
    /// Returns the log's time just before this node's history, if the snapshot there can be read.
    pub(crate) async fn time_before_history(&self) -> Option<u64> {
        let first_kept = earliest_index(&self.replica, self.replica.tail().mark());
        let snapshots = self.storage.snapshots();
        let mut all = snapshots.list(self.id).into_iter();
        let base = all.find(|info| info.log_id.index + 1 == first_kept)?;
        let limits = self.replica.machine().view().limits().clone();
        let read_time = move || {
            let head = Machine::restore_head(snapshots.open(&base).ok()?, &limits).ok()?;
            Some(head.view().time_ms())
        };
        on_disk(&self.replica, move |_| Ok(read_time()))
            .await
            .ok()?
    }
}

async fn on_disk<T: Send + 'static>(
    replica: &Arc<Replica>,
    search: impl FnOnce(&Replica) -> Result<T, ReadEventsError> + Send + 'static,
) -> Result<T, ReadEventsError> {
    let (place, replica) = (replica.place_to_read().await, replica.clone());
    huntlog_raft::blocking::spawn_blocking(move || {
        let _place = place;
        search(&replica)
    })
    .await?
}

/// Returns the first of `entries` that is not before the wanted place.
fn partition_point(
    replica: &Replica,
    mut entries: Range<u64>,
    is_before: impl Fn(RecordHeader) -> bool,
) -> Result<u64, ReadEventsError> {
    while !entries.is_empty() {
        let middle = entries.start.midpoint(entries.end);
        match is_before(record_header(replica, middle)?) {
            true => entries.start = middle + 1,
            false => entries.end = middle,
        }
    }
    Ok(entries.start)
}
