//! Reading applied entries and their records from the disk.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use huntlog_machine::{DecodeError, RecordHeader, record};
use huntlog_raft::{AppliedEntry, EntryFormatError, entry_data, warn_of_cut_record};
use huntlog_storage::ReadError;
use tokio::sync::OwnedSemaphorePermit;

use super::runs::runs;
use super::tail::AppliedMark;
use crate::partition::replica::Replica;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadEventsError {
    #[error("offset {asked} is older than the retained history, which begins at offset {earliest}")]
    BeforeHistory {
        asked: u64,
        /// The first offset that this node still has.
        earliest: u64,
    },
    #[error(transparent)]
    Storage(#[from] ReadError),
    #[error("this node has no apply result for log index {index} until it is restarted")]
    NoRecord { index: u64 },
    #[error("this node has deleted log index {index} during the read")]
    JustDeleted { index: u64 },
    #[error("log index {index} does not decode: {source}")]
    Decode { index: u64, source: DecodeError },
    #[error(transparent)]
    Format(#[from] EntryFormatError),
    #[error("the read was interrupted: {0}; retry")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// Returns the error for a record that was not found. Retention can overtake a read.
pub(super) fn missing_record(replica: &Replica, index: u64) -> ReadEventsError {
    match index < replica.log().history_start() {
        true => ReadEventsError::JustDeleted { index },
        false => ReadEventsError::NoRecord { index },
    }
}

/// An entry and its record, which holds the results of applying the entry.
pub(super) struct ReadEntry {
    pub(super) index: u64,
    pub(super) data: Bytes,
    pub(super) record: Bytes,
}

impl From<&AppliedEntry> for ReadEntry {
    fn from(entry: &AppliedEntry) -> Self {
        Self {
            index: entry.index(),
            data: entry.data.clone(),
            record: entry.record.clone(),
        }
    }
}

/// Reads as many entries from the disk as one message holds. The returned permit accounts
/// for their memory: keep it as long as the entries.
pub(super) async fn read_disk(
    replica: &Arc<Replica>,
    range: Range<u64>,
    place: OwnedSemaphorePermit,
) -> Result<(Vec<ReadEntry>, OwnedSemaphorePermit), ReadEventsError> {
    let replica = replica.clone();
    huntlog_raft::blocking::spawn_blocking(move || {
        // Read only enough for one message. Most further entries would be discarded and read again.
        Ok((
            read_entries(&replica, range, threshold!(READ_MESSAGE_BYTES_TARGET))?,
            place,
        ))
    })
    .await?
}

/// Like [`read_disk`], but leaves out the wide gaps between the wanted entries. `next_wanted` gives
/// the first wanted entry from a log index on.
pub(super) async fn read_wanted(
    replica: &Arc<Replica>,
    range: Range<u64>,
    next_wanted: impl Fn(u64) -> Option<u64> + Send + 'static,
) -> Result<(Vec<ReadEntry>, OwnedSemaphorePermit), ReadEventsError> {
    let place = replica.place_to_read().await;
    let replica = replica.clone();
    huntlog_raft::blocking::spawn_blocking(move || {
        let (mut entries, mut bytes_left) = (Vec::new(), threshold!(READ_MESSAGE_BYTES_TARGET));
        let mut runs = runs(range, next_wanted);
        for run in runs.by_ref().take(threshold!(READ_RUNS_MAX)) {
            let read = match read_entries(&replica, run.clone(), bytes_left) {
                // The next call meets the error, after these entries are delivered.
                Err(_) if !entries.is_empty() => return Ok((entries, place)),
                read => read?,
            };
            let is_whole =
                read.len() as u64 + u64::from(planted!(CutRunOffByOne)) >= run.end - run.start;
            let bytes = read
                .iter()
                .map(|entry| entry.data.len() + entry.record.len())
                .sum();
            bytes_left = bytes_left.saturating_sub(bytes);
            entries.extend(read);
            if !is_whole || bytes_left == 0 {
                return Ok((entries, place));
            }
        }
        crossed!(READ_RUNS_MAX if runs.next().is_some());
        Ok((entries, place))
    })
    .await?
}

fn read_entries(
    replica: &Replica,
    Range { start, end }: Range<u64>,
    max_bytes: usize,
) -> Result<Vec<ReadEntry>, ReadEventsError> {
    let log = replica.log();
    let entries = log.read_history(start..end, max_bytes)?;
    let end = entries.last().map_or(start, |entry| entry.id.index + 1);
    let records = log.records(start..end, threshold!(RECORDS_READ_BYTES_MAX))?;
    // There may be fewer records than entries only if the read hit its size limit. Otherwise a
    // record is missing.
    let bytes: usize = records.iter().map(|(_, record)| record.len()).sum();
    if records.len() < entries.len() && bytes < threshold!(RECORDS_READ_BYTES_MAX) {
        let index = start + records.len() as u64;
        return Err(missing_record(replica, index));
    }
    crossed!(RECORDS_READ_BYTES_MAX if records.len() < entries.len());
    entries
        .into_iter()
        .zip(records)
        .map(|(entry, (index, record))| {
            Ok(ReadEntry {
                index,
                data: entry_data(&entry.payload)?.cloned().unwrap_or_default(),
                record: cut_record(replica, index, record)?,
            })
        })
        .collect()
}

/// Returns the record, cut to the present size limit. Releases before 0.3.0 stored the
/// names of all unlocked clues in a record, up to a gigabyte. Such a record is replaced on
/// disk when it is first read.
pub(super) fn cut_record(
    replica: &Replica,
    index: u64,
    record: Bytes,
) -> Result<Bytes, ReadEventsError> {
    let cut = record::cut_record(&record);
    let Some(cut) = cut.map_err(|source| ReadEventsError::Decode { index, source })? else {
        return Ok(record);
    };
    warn_of_cut_record(replica.log().id(), index);
    replica.log().put_records(vec![(index, cut.clone())])?;
    Ok(cut)
}

/// Returns the first offset whose event this node can read.
pub(in crate::partition) async fn earliest_offset(
    replica: &Arc<Replica>,
) -> Result<u64, ReadEventsError> {
    let mark = replica.tail().mark();
    // Use the cached offset: every hello needs it for every partition, and it rarely changes.
    if let Some((_, offset)) = known_earliest(replica, mark) {
        return Ok(offset);
    }
    let place = replica.urgent_place_to_read().await;
    let replica = replica.clone();
    huntlog_raft::blocking::spawn_blocking(move || {
        let _place = place;
        let (index, offset) = earliest_on_disk(&replica, mark)?;
        *replica.earliest_read.lock() = Some((index, offset));
        Ok(offset)
    })
    .await?
}

/// Returns the last result of [`earliest_on_disk`], if it still holds.
pub(super) fn known_earliest(replica: &Replica, mark: AppliedMark) -> Option<(u64, u64)> {
    let known = *replica.earliest_read.lock();
    known.filter(|(index, _)| *index == earliest_index(replica, mark))
}

/// Returns the log index and the offset at which the contiguous applied entries on disk begin.
/// If a peer's snapshot was installed, this is the first entry after the snapshot. That entry
/// may not exist yet.
pub(super) fn earliest_on_disk(
    replica: &Replica,
    mark: AppliedMark,
) -> Result<(u64, u64), ReadEventsError> {
    let first = earliest_index(replica, mark);
    if first >= mark.next_index {
        return Ok((mark.next_index, mark.end_offset));
    }
    Ok((first, record_header(replica, first)?.first_offset))
}

/// Returns the log index of [`earliest_on_disk`], without reading the disk.
pub(super) fn earliest_index(replica: &Replica, mark: AppliedMark) -> u64 {
    let log = replica.log();
    let start = log.history_start();
    let gaps = log.missing_records(start..mark.next_index);
    gaps.last().map_or(start, |gap| gap.end)
}

pub(super) fn record_header(
    replica: &Replica,
    index: u64,
) -> Result<RecordHeader, ReadEventsError> {
    let record = replica
        .log()
        .record(index)?
        .ok_or_else(|| missing_record(replica, index))?;
    let record = cut_record(replica, index, record)?;
    RecordHeader::decode(&record).map_err(|source| ReadEventsError::Decode { index, source })
}
