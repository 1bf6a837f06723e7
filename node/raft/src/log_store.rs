//! openraft's log storage over `huntlog-storage`.
//!
//! It refuses to truncate committed entries and to lower a term. A bug in Raft then stops the node,
//! and loses no data.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{Stream, stream};
use huntlog_storage::{Done, LogEntry, PartitionLog};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::oneshot;

use super::election_backoff::ElectionBackoff;
use super::entry::{decode_payload, encode_payload};
use super::types::{
    Entry, EntryData, LeaderId, LogId, Payload, TypeConfig, Vote, plain_log_id, raft_log_id,
};

/// One partition's log, as openraft sees it.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: PartitionLog,
    /// The index of the last committed entry. The log reports that only once the entry is durable.
    committed: Option<u64>,
    pub(crate) backoff: Arc<ElectionBackoff>,
}

impl LogStore {
    pub(crate) fn new(log: PartitionLog) -> Self {
        Self {
            committed: log.committed().map(|id| id.index),
            log,
            backoff: Arc::default(),
        }
    }

    /// Reads the entries of `range` that fit in `max_bytes`, at least one if there is any.
    ///
    /// The range may begin below the log's first index or end above its last one. The
    /// missing entries are then left out.
    async fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let range = self.contained(range);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let stored = match self.log.read_cached(range.clone()) {
            Some(mut entries) => {
                entries.truncate(fitting(&entries, max_bytes));
                entries
            }
            None => self.read_from_disk(range, max_bytes).await?,
        };
        stored.into_iter().map(entry_from_storage).collect()
    }

    /// Reads an entry again if [`without_large_data`] has emptied it.
    pub(super) async fn with_data(&self, entry: Entry) -> io::Result<Entry> {
        if !matches!(&entry.payload, Payload::Normal(data) if data.0.is_empty()) {
            return Ok(entry);
        }
        let id = entry.log_id;
        let read = self.read(id.index..id.index + 1, usize::MAX).await?.pop();
        read.filter(|read| read.log_id == id)
            .ok_or_else(|| io::Error::other(format!("the committed entry {id} is not in the log")))
    }

    /// Reads entries from disk. If the process has run out of file descriptors, waits until
    /// one is free, because openraft stops on any error.
    async fn read_from_disk(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> io::Result<Vec<LogEntry>> {
        let mut waits = false;
        loop {
            let (log, range) = (self.log.clone(), range.clone());
            let read = crate::blocking::spawn_blocking(move || log.read(range, max_bytes));
            match read.await.map_err(io::Error::other)? {
                Err(error) if error.lacks_descriptors() => {
                    if !std::mem::replace(&mut waits, true) {
                        tracing::warn!(%error, "a log read is waiting for a free file descriptor");
                    }
                    tokio::time::sleep(huntlog_storage::limits::DESCRIPTOR_PAUSE).await;
                }
                read => return read.map_err(io::Error::other),
            }
        }
    }

    fn refusal(&self, operation: &str) -> io::Error {
        let partition = self.log.id();
        io::Error::other(format!(
            "the log of partition {partition} refuses to {operation}, which would break Raft's rules; keep the data directory, and report the bug"
        ))
    }

    fn check_terms(&self, entries: &[LogEntry]) -> io::Result<()> {
        let mut term = self.log.last().map_or(0, |last| last.term);
        for LogEntry { id, .. } in entries {
            if id.term < term {
                return Err(self.refusal(&format!("append entry {id} after one of term {term}")));
            }
            term = id.term;
        }
        Ok(())
    }

    /// Returns the part of `range` that the log contains.
    fn contained(&self, range: Range<u64>) -> Range<u64> {
        let first = match self.log.last_purged() {
            Some(purged) => purged.index + 1,
            None => self.log.history_start(),
        };
        let end = self.log.last().map_or(0, |last| last.index + 1);
        range.start.max(first)..range.end.min(end)
    }
}

/// Empties the large entries on their way to the state machine. openraft queues a thousand entries or
/// more for apply, whatever their size (I11). No stored entry has empty data.
fn without_large_data(mut entries: Vec<Entry>) -> Vec<Entry> {
    let is_large = |data: &Bytes| data.len() > threshold!(APPLY_QUEUED_ENTRY_BYTES_MAX);
    let all = entries.iter_mut().filter_map(|it| match &mut it.payload {
        Payload::Normal(EntryData(data)) => Some(data),
        _ => None,
    });
    let all = Vec::from_iter(all);
    if all.iter().any(|data| is_large(data)) {
        crossed!(APPLY_QUEUED_ENTRY_BYTES_MAX);
        for data in all {
            // The entries of one read share a buffer, which a small one would keep in memory.
            *data = match is_large(data) {
                true => Bytes::new(),
                false => Bytes::copy_from_slice(data),
            };
        }
    }
    entries
}

/// Returns how many of the first entries fit in `max_bytes` together; at least one.
fn fitting(entries: &[LogEntry], max_bytes: usize) -> usize {
    let mut bytes = 0_usize;
    let fits = entries.iter().take_while(|entry| {
        bytes = bytes.saturating_add(entry.payload.len());
        bytes <= max_bytes
    });
    fits.count().max(1)
}

fn entry_from_storage(entry: LogEntry) -> io::Result<Entry> {
    let payload = decode_payload(entry.payload)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(Entry {
        log_id: raft_log_id(entry.id),
        payload,
    })
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(bounds(&range), usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote().map(vote_from_storage))
    }

    /// Reads the entries of one replication request, which have to begin at `start`. If that entry
    /// is purged, returns none, because an error would stop the node.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self
            .read(start..end, threshold!(REPLICATION_BYTES_MAX))
            .await?;
        crossed!(REPLICATION_BYTES_MAX if entries.last().is_some_and(|last| last.log_id.index + 1 < end));
        if entries.first().is_some_and(|it| it.log_id.index != start) {
            entries.clear();
        }
        Ok(entries)
    }

    /// Returns the last log id of each leader in `range`, from memory. openraft's default
    /// searches the log on disk for them, and one damaged entry would keep the node from
    /// starting.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let ends = self
            .log
            .leadership_ends(range.start().index, range.end().index);
        Ok(ends.into_iter().map(raft_log_id).collect())
    }

    /// Streams the entries for apply, a few at a time. The default loads the whole range, which can
    /// be gigabytes after a long pause.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let reader = self.clone();
        let wanted = bounds(&range);
        let chunks = stream::try_unfold((reader, wanted), |(reader, wanted)| async move {
            if wanted.is_empty() {
                return Ok(None);
            }
            let entries = reader
                .read(wanted.clone(), threshold!(LOG_READ_BYTES_MAX))
                .await?;
            let Some(last) = entries.last() else {
                return Ok(None);
            };
            let rest = last.log_id.index + 1..wanted.end;
            crossed!(LOG_READ_BYTES_MAX if !rest.is_empty());
            let chunk = stream::iter(without_large_data(entries).into_iter().map(Ok));
            Ok::<_, io::Error>(Some((chunk, (reader, rest))))
        });
        Box::pin(futures::TryStreamExt::try_flatten(chunks))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_purged_log_id = self.log.last_purged().map(raft_log_id);
        let last_log_id = self.log.last().map(raft_log_id);
        Ok(LogState {
            last_log_id: last_log_id.or(last_purged_log_id),
            last_purged_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let term = self.log.vote().map_or(0, |saved| saved.term);
        if vote.leader_id.term < term {
            return Err(self.refusal(&format!("save the vote {vote} after one of term {term}")));
        }
        let (done, saved) = completion();
        let vote = huntlog_storage::Vote {
            term: vote.leader_id.term,
            node_id: vote.leader_id.node_id,
            committed: vote.committed,
        };
        self.log.save_vote(vote, done);
        self.backoff.while_saving_vote(vote.term, saved).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed {
            self.backoff.note_commit(id.leader_id.term);
            self.committed = self.committed.max(Some(id.index));
        }
        self.log
            .save_committed(committed.as_ref().map(plain_log_id));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.committed().map(raft_log_id))
    }

    /// Appends the entries, waiting asynchronously for room in the log writer's queue. The
    /// queue only fills on a leader whose disk hangs while the followers keep committing its
    /// entries. The wait then stops that leader's heartbeats, so the followers elect a new
    /// leader.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (room, has_room) = oneshot::channel();
        self.log.when_room(Box::new(move || {
            // The receiver is gone only when Raft is being shut down.
            let _ = room.send(());
        }));
        has_room.await.map_err(io::Error::other)?;
        let entries: Vec<_> = entries
            .into_iter()
            .map(|entry| LogEntry {
                id: plain_log_id(&entry.log_id),
                payload: encode_payload(&entry.payload),
            })
            .collect();
        self.check_terms(&entries)?;
        let (backoff, started) = (self.backoff.clone(), Instant::now());
        let done: Done = Box::new(move |result| {
            backoff.note_sync(started.elapsed());
            callback.io_completed(result.map_err(io::Error::other));
        });
        self.log.append(entries, done);
        Ok(())
    }

    /// Truncates the log, and waits until that is on disk. Otherwise a crash could bring
    /// back truncated entries that contradict a snapshot installed in the meantime.
    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let purged = self.log.last_purged().map(|id| id.index);
        let last_kept = last_log_id.map(|id| id.index).or(purged);
        if let Some(index) = self.committed.filter(|index| Some(*index) > last_kept) {
            return Err(self.refusal(&format!("truncate the committed entry {index}")));
        }
        tracing::info!(
            partition = self.log.id().0,
            after = ?last_log_id.as_ref().map(|id| id.index),
            "cutting off entries of a leader that was deposed before they were committed"
        );
        let (done, truncated) = completion();
        self.log
            .truncate_after(last_log_id.as_ref().map(plain_log_id), done);
        truncated.await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.log.purge(plain_log_id(&log_id), Box::new(|_| {}));
        Ok(())
    }
}

/// Returns the callback for a write, and a future of the write's result.
fn completion() -> (Done, impl Future<Output = io::Result<()>>) {
    let (sender, receiver) = oneshot::channel::<io::Result<()>>();
    // The receiver is gone only when Raft is being shut down.
    let done: Done = Box::new(|result| drop(sender.send(result.map_err(io::Error::other))));
    (done, async { receiver.await.map_err(io::Error::other)? })
}

fn vote_from_storage(vote: huntlog_storage::Vote) -> Vote {
    Vote {
        leader_id: LeaderId {
            term: vote.term,
            node_id: vote.node_id,
        },
        committed: vote.committed,
    }
}
