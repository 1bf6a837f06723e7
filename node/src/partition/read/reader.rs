//! Reads the events of a partition in order: the newest from the tail in memory, older ones
//! from disk.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use huntlog_machine::committed::{self, CommittedEvent, Filter};
use huntlog_machine::{Blanker, DecodeError, RecordHeader, View, record};
use huntlog_storage::ReadError;
use tokio::sync::OwnedSemaphorePermit;

use super::runs::runs;
use super::tail::{AppliedMark, TailLookup};
use crate::limits;
use crate::partition::replica::Replica;
use huntlog_raft::{EntryFormatError, entry_data, warn_of_cut_record};

#[derive(Debug, thiserror::Error)]
pub enum ReadEventsError {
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
    #[error("log index {index} does not decode: {source}")]
    Decode { index: u64, source: DecodeError },
    #[error(transparent)]
    Format(#[from] EntryFormatError),
    #[error("the read was interrupted: {0}; retry")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// The decision of a reader's sink after each event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    /// The sink takes more.
    More,
    /// This event has filled the sink.
    Full,
}

/// A reader of the partition's events: its position, and the filter for the events it
/// delivers.
pub(crate) struct EventReader {
    replica: Arc<Replica>,
    filter: Filter,
    /// The log index of the next entry.
    next_index: u64,
    /// The offset below which every matching event has been delivered.
    next_offset: u64,
    /// The next entry, if it is still in memory from the last message, with its permit from
    /// the readers' shared budget.
    kept: Option<(ReadEntry, OwnedSemaphorePermit)>,
    /// The size of the entries that have been passed so far.
    read_bytes: usize,
}

/// An entry and its record, which holds the results of applying the entry.
pub(super) struct ReadEntry {
    index: u64,
    pub(super) data: Bytes,
    pub(super) record: Bytes,
}

impl EventReader {
    /// Creates a reader of the events that match `filter`, from `offset` on.
    ///
    /// # Errors
    /// When `offset` is older than the kept history.
    pub(crate) async fn new(
        replica: Arc<Replica>,
        offset: u64,
        filter: Filter,
    ) -> Result<Self, ReadEventsError> {
        let mark = replica.tail().mark();
        // Entries that retention has deleted may still be in memory. They count as deleted.
        let kept = |index: &u64| *index >= replica.log().history_start();
        let next_index = if offset >= mark.end_offset {
            mark.next_index
        } else if let Some(index) = replica.tail().index_of_offset(offset).filter(kept) {
            index
        } else {
            let place = replica.place_to_read().await;
            let replica = replica.clone();
            huntlog_raft::blocking::spawn_blocking(move || {
                let _place = place;
                index_on_disk(&replica, offset, mark)
            })
            .await??
        };
        Ok(Self {
            replica,
            filter,
            next_index,
            next_offset: offset,
            kept: None,
            read_bytes: 0,
        })
    }

    /// Returns the offset to resume from: every matching event below it has been delivered.
    pub(crate) fn next_offset(&self) -> u64 {
        self.next_offset
    }

    /// Returns the partition's present state.
    pub(crate) fn view(&self) -> View {
        self.replica.machine().view().clone()
    }

    /// Returns the size of the entries that have been passed so far, with a small charge for each gap
    /// that was skipped on disk.
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// Passes the matching events up to `end` to `sink`, in order and each with its log index.
    /// Stops early when the sink is full. Returns whether `end` was reached.
    ///
    /// Reads at most [`limits::LOG_READ_BYTES_MAX`] of log, so that the caller can report
    /// progress even if few events match.
    pub(crate) async fn next_chunk(
        &mut self,
        end: AppliedMark,
        mut sink: impl FnMut(u64, &CommittedEvent<'_>) -> Flow,
    ) -> Result<bool, ReadEventsError> {
        let mut budget = limits::LOG_READ_BYTES_MAX;
        let mut kept = self.kept.take();
        let view = {
            let machine = self.replica.machine();
            (machine.view().erasure_end_offset() > 0).then(|| machine.view().clone())
        };
        let mut blanker = view.as_ref().map(Blanker::new);
        while self.skip_to_concerned(end.next_index) {
            // Entries read from disk count against the memory budget until they are
            // delivered.
            let (entries, last, room) = match self.replica.tail().get(self.next_index) {
                TailLookup::NotYet => break,
                TailLookup::Entry(entry) => {
                    budget = budget.saturating_sub(entry.data.len().max(1));
                    let entry = ReadEntry {
                        index: entry.index(),
                        data: entry.data.clone(),
                        record: entry.record.clone(),
                    };
                    (vec![entry], budget == 0, None)
                }
                TailLookup::Older => match kept.take() {
                    Some((entry, room)) => (vec![entry], false, Some(room)),
                    None => {
                        let range = self.next_index..end.next_index;
                        let (entries, place) = self.read_concerned(range).await?;
                        (entries, true, Some(place))
                    }
                },
            };
            for entry in entries {
                if entry.index > self.next_index {
                    self.read_bytes += limits::READ_RUN_COST_BYTES;
                }
                self.next_index = entry.index;
                if self.deliver(&entry, &mut blanker, &mut sink)? == Flow::Full {
                    if let Some(room) = room {
                        drop(room);
                        self.keep(entry);
                    }
                    return Ok(false);
                }
                self.next_index = entry.index + 1;
                self.read_bytes += entry.data.len();
            }
            if last {
                return Ok(self.next_index >= end.next_index);
            }
        }
        self.next_offset = self.next_offset.max(end.end_offset);
        Ok(true)
    }

    /// Whether the indexes of hunts and of topics can rule entries out.
    fn can_skip(&self) -> bool {
        !self.filter.hunts.is_empty() || self.filter.is_of_topics()
    }

    /// Like [`read_disk`], but leaves out the wide gaps between the entries that can match.
    async fn read_concerned(
        &self,
        range: Range<u64>,
    ) -> Result<(Vec<ReadEntry>, OwnedSemaphorePermit), ReadEventsError> {
        if !self.can_skip() {
            return read_disk(&self.replica, range).await;
        }
        let place = self.replica.place_to_read().await;
        let (replica, filter) = (self.replica.clone(), self.filter.clone());
        huntlog_raft::blocking::spawn_blocking(move || {
            let next_concerned = |index| replica.machine().view().next_concerned(&filter, index);
            let (mut entries, mut bytes_left) = (Vec::new(), limits::READ_MESSAGE_BYTES_TARGET);
            for run in runs(range, next_concerned).take(limits::READ_RUNS_MAX) {
                let read = match read_entries(&replica, run.clone(), bytes_left) {
                    // The next call meets the error, after these entries are delivered.
                    Err(_) if !entries.is_empty() => break,
                    read => read?,
                };
                let is_whole = read.len() as u64 == run.end - run.start;
                let bytes = read
                    .iter()
                    .map(|entry| entry.data.len() + entry.record.len())
                    .sum();
                bytes_left = bytes_left.saturating_sub(bytes);
                entries.extend(read);
                if !is_whole || bytes_left == 0 {
                    break;
                }
            }
            Ok((entries, place))
        })
        .await?
    }

    /// Skips the entries that the indexes of hunts and of topics rule out. Returns false when no
    /// entry is left before `end_index`.
    fn skip_to_concerned(&mut self, end_index: u64) -> bool {
        if self.can_skip() && self.next_index < end_index {
            let next = self
                .replica
                .machine()
                .view()
                .next_concerned(&self.filter, self.next_index);
            self.next_index = next.unwrap_or(end_index).min(end_index);
        }
        self.next_index < end_index
    }

    /// Keeps an entry in memory for the next message, if there is room. Otherwise it is
    /// read again. Called when one of the entry's events has filled the sink.
    fn keep(&mut self, entry: ReadEntry) {
        let bytes = entry.data.len() + entry.record.len();
        // Only large entries are kept. A small one costs little to read again, and can be a
        // slice of a much larger buffer, which would then stay in memory as a whole.
        if bytes >= limits::READ_MESSAGE_BYTES_TARGET {
            let room = self.replica.room_to_keep(bytes);
            self.kept = room.map(|room| (entry, room));
        }
    }

    fn deliver(
        &mut self,
        entry: &ReadEntry,
        blanker: &mut Option<Blanker<'_>>,
        sink: &mut impl FnMut(u64, &CommittedEvent<'_>) -> Flow,
    ) -> Result<Flow, ReadEventsError> {
        let index = entry.index;
        let decode = |source| ReadEventsError::Decode { index, source };
        if entry.data.is_empty() {
            return Ok(Flow::More);
        }
        let header = RecordHeader::decode(&entry.record).map_err(decode)?;
        let events =
            committed::events_from(&entry.data, &entry.record, self.next_offset, &self.filter)
                .map_err(decode)?;
        for event in events {
            let mut event = event.map_err(decode)?;
            if let Some(blanker) = blanker {
                blanker.blank(&mut event);
            }
            let flow = sink(index, &event);
            self.next_offset = event.offset + 1;
            if flow == Flow::Full {
                return Ok(Flow::Full);
            }
        }
        self.next_offset = self.next_offset.max(header.first_offset + header.accepted);
        Ok(Flow::More)
    }
}

/// Reads as many entries from the disk as one message holds. The returned permit accounts
/// for their memory: keep it as long as the entries.
pub(super) async fn read_disk(
    replica: &Arc<Replica>,
    range: Range<u64>,
) -> Result<(Vec<ReadEntry>, OwnedSemaphorePermit), ReadEventsError> {
    let place = replica.place_to_read().await;
    let replica = replica.clone();
    huntlog_raft::blocking::spawn_blocking(move || {
        // Read only enough for one message. Most further entries would be discarded and read again.
        Ok((
            read_entries(&replica, range, limits::READ_MESSAGE_BYTES_TARGET)?,
            place,
        ))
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
    let records = log.records(start..end, limits::RECORDS_READ_BYTES_MAX)?;
    // There may be fewer records than entries only if the read hit its size limit. Otherwise a
    // record is missing.
    let bytes: usize = records.iter().map(|(_, record)| record.len()).sum();
    if records.len() < entries.len() && bytes < limits::RECORDS_READ_BYTES_MAX {
        let index = start + records.len() as u64;
        return Err(ReadEventsError::NoRecord { index });
    }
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
    let known = *replica.earliest_read.lock();
    if let Some((index, offset)) = known
        && index == earliest_index(replica, mark)
    {
        return Ok(offset);
    }
    let place = replica.place_to_read().await;
    let replica = replica.clone();
    huntlog_raft::blocking::spawn_blocking(move || {
        let _place = place;
        let (index, offset) = earliest_on_disk(&replica, mark)?;
        *replica.earliest_read.lock() = Some((index, offset));
        Ok(offset)
    })
    .await?
}

/// Returns the log index and the offset at which the contiguous applied entries on disk begin.
/// If a peer's snapshot was installed, this is the first entry after the snapshot. That entry
/// may not exist yet.
fn earliest_on_disk(replica: &Replica, mark: AppliedMark) -> Result<(u64, u64), ReadEventsError> {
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

fn record_header(replica: &Replica, index: u64) -> Result<RecordHeader, ReadEventsError> {
    let record = replica
        .log()
        .record(index)?
        .ok_or(ReadEventsError::NoRecord { index })?;
    let record = cut_record(replica, index, record)?;
    RecordHeader::decode(&record).map_err(|source| ReadEventsError::Decode { index, source })
}

/// Finds the entry that holds `offset`, by binary search over the records.
fn index_on_disk(
    replica: &Replica,
    offset: u64,
    mark: AppliedMark,
) -> Result<u64, ReadEventsError> {
    let (start, earliest) = earliest_on_disk(replica, mark)?;
    if offset < earliest {
        return Err(ReadEventsError::BeforeHistory {
            asked: offset,
            earliest,
        });
    }
    let (mut low, mut high) = (start, mark.next_index);
    while low < high {
        let middle = low + (high - low) / 2;
        let header = record_header(replica, middle)?;
        if header.first_offset + header.accepted <= offset {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use huntlog_machine::limits::{CLUES_MAX, ID_BYTES_MAX};
    use huntlog_machine::{
        Applied, Batch, Clue, Event, EventKind, HuntDefinition, answer_hash, encode_batch,
        encode_open_session,
    };
    use prost::encoding::encode_varint;

    use super::*;
    use crate::partition::read::recorded::tests::OnDisk;

    fn event(player: usize, kind: EventKind) -> Event {
        let player = match kind {
            EventKind::PlayerRegistered { .. } | EventKind::ClueAttempted { .. } => {
                player.to_string()
            }
            _ => String::new(),
        };
        Event {
            hunt: "h".to_owned(),
            player,
            occurred_at: None,
            kind,
        }
    }

    /// Returns a hunt whose first clue unlocks all others, with the longest ids.
    fn definition() -> HuntDefinition {
        let id = |number| format!("{number:0>ID_BYTES_MAX$}");
        let clue = |number| Clue {
            id: id(number),
            requires: (number > 0).then(|| id(0)).into_iter().collect(),
            answer_hashes: vec![answer_hash(b"", "a")],
            ..Clue::default()
        };
        HuntDefinition {
            clues: (0..CLUES_MAX).map(clue).collect(),
            ..HuntDefinition::default()
        }
    }

    /// Writes a log in which `players` players solve the first clue of a hunt, `per_entry` of
    /// them in each entry. Returns the log, how far it is applied, and the last applied entry.
    fn solved(players: usize, per_entry: usize) -> (OnDisk, AppliedMark, Applied) {
        let mut disk = OnDisk::new();
        let mut applied = disk.apply(&[encode_open_session("s", b"a nonce")]);
        let definition = Box::new(definition());
        let clue = definition.clues[0].id.clone();
        let mut events = vec![
            event(0, EventKind::HuntCreated(definition)),
            event(0, EventKind::HuntOpened),
            event(0, EventKind::HuntStarted),
        ];
        let display_name = String::new();
        let registered = EventKind::PlayerRegistered {
            display_name,
            hidden: false,
            early_by_ms: 0,
        };
        events.extend((0..players).map(|player| event(player, registered.clone())));
        let answer = "a".to_owned();
        let attempted = EventKind::ClueAttempted { clue, answer };
        let attempts: Vec<_> = (0..players)
            .map(|player| event(player, attempted.clone()))
            .collect();
        let batches = std::iter::once(events.as_slice()).chain(attempts.chunks(per_entry));
        for (sequence, events) in (1..).zip(batches) {
            applied = disk.apply(&[encode_batch(&Batch {
                session: "s".to_owned(),
                epoch: 0,
                sequence,
                expected: Vec::new(),
                events: events.to_vec(),
            })]);
        }
        let end = AppliedMark {
            next_index: applied.log_id.index + 1,
            end_offset: applied.first_offset + applied.accepted,
            time_ms: applied.time_ms,
        };
        disk.replica.tail().reset(end);
        (disk, end, applied)
    }

    /// Reads the last `events` events before `end`, and returns the number of chunks.
    async fn read_last(disk: &OnDisk, end: AppliedMark, events: usize) -> usize {
        let first = end.end_offset - events as u64;
        let mut reader = EventReader::new(disk.replica.clone(), first, Filter::default())
            .await
            .expect("it is kept");
        let (mut read, mut steps) = (0, 0);
        loop {
            steps += 1;
            let count = |_: u64, _: &CommittedEvent<'_>| {
                read += 1;
                Flow::More
            };
            if reader.next_chunk(end, count).await.expect("it is whole") {
                break;
            }
        }
        assert_eq!(read, events);
        steps
    }

    /// I11: each entry has a hundred bytes, but its record has half a megabyte.
    #[tokio::test]
    async fn the_read_batch_size_is_limited_by_record_bytes() {
        const PLAYERS: usize = 12;
        let (disk, end, _) = solved(PLAYERS, 1);
        assert!(
            read_last(&disk, end, PLAYERS).await > 1,
            "all records at once"
        );
    }

    /// I11: releases before 0.3.0 stored the name of every unlocked clue, so their records can
    /// be too large. Such a record is derived again when it is read.
    #[tokio::test]
    async fn an_oversized_record_is_derived_again_and_replaced() {
        const PLAYERS: u8 = 20;
        let (disk, end, applied) = solved(PLAYERS.into(), PLAYERS.into());
        let (index, record) = (applied.log_id.index, applied.record);
        let runs = |names: &[u8]| {
            let mut runs = Vec::new();
            for player in 0..PLAYERS {
                // A run of one event, then the length of its effects in bytes.
                runs.push(4 + 2);
                encode_varint(3 + names.len() as u64, &mut runs);
                // The effect: a solved clue, the player's rank, and no points.
                runs.extend([2, player + 1, 0]);
                runs.extend(names);
            }
            runs
        };
        let mut names = Vec::new();
        for clue in &definition().clues[1..] {
            names.push(3);
            encode_varint(clue.id.len() as u64, &mut names);
            names.extend(clue.id.as_bytes());
        }
        let cut = runs(&[]);
        let at = record.windows(cut.len()).position(|part| part == cut);
        let at = at.expect("it has no names");
        let older = [&record[..at], &runs(&names), &record[at + cut.len()..]].concat();
        let log = disk.replica.log();
        log.put_records(vec![(index, older.into())])
            .expect("the disk works");
        read_last(&disk, end, PLAYERS.into()).await;
        assert_eq!(log.record(index).expect("readable"), Some(record));
    }

    /// The entry is larger than a message, and is read once for all its messages.
    #[tokio::test]
    async fn an_entry_larger_than_a_message_is_read_only_once() {
        const PLAYERS: usize = 12;
        let (disk, end, _) = solved(PLAYERS, PLAYERS);
        let first = end.end_offset - PLAYERS as u64;
        let mut reader = EventReader::new(disk.replica.clone(), first, Filter::default())
            .await
            .expect("it is kept");
        let full = |_: u64, _: &CommittedEvent<'_>| Flow::Full;
        assert!(!reader.next_chunk(end, full).await.expect("it is whole"));
        // From now on no reader gets a permit to read the disk.
        let mut places = Vec::new();
        for _ in 0..limits::DISK_READS_MAX {
            places.push(disk.replica.place_to_read().await);
        }
        for read in 1..=PLAYERS as u64 {
            assert_eq!(reader.next_offset(), first + read);
            let step = reader.next_chunk(end, full).now_or_never();
            let reached = step.expect("nothing is waited for").expect("it is whole");
            assert_eq!(reached, read == PLAYERS as u64);
        }
        let all = disk.replica.room_to_keep(limits::ENTRIES_KEPT_BYTES_MAX);
        assert!(all.is_some(), "it is given back");
    }
}
