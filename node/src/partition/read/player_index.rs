//! Indexes of players' events, which readers build in memory while they scan.
//!
//! Readers whose filters differ only in the players share an index. The first reader to pass an
//! entry copies all players' events from it, and later readers take their own from those copies. So
//! appends pay nothing, and nothing is stored. The applied log never changes, so an index stays true.
//! Entries that an index does not cover are scanned.
//!
//! Subscribers of one filter without players share their scan in the same way.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use huntlog_machine::committed::{self, CommittedEvent, Filter};
use huntlog_raft::PartitionId;
use itertools::Itertools as _;
use parking_lot::RwLock;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::disk::ReadEntry;
use super::index_chunk::{Bucket, Chunk};
use crate::limits;

/// About the memory of an empty index, for each of its hunts.
const INDEX_BYTES: usize = 2048;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    partition: PartitionId,
    /// A filter without players.
    filter: Filter,
    /// Whether the readers name players. Otherwise all events are in one bucket.
    is_by_player: bool,
}

/// The indexes of one node. Clones share them.
#[derive(Clone)]
pub(crate) struct PlayerIndexes(Arc<RwLock<Indexes>>);

struct Indexes {
    by_key: BTreeMap<Key, Index>,
    size_bytes: usize,
    size_bytes_max: usize,
}

struct Index {
    /// The chunks by their first log index. They do not overlap.
    chunks: BTreeMap<u64, Chunk>,
    size_bytes: usize,
}

/// The matching events of one entry.
#[derive(Default)]
struct Copies {
    bytes: Vec<u8>,
    events: Vec<(Bucket, Range<usize>)>,
}

/// Players share buckets, so that a chunk's overhead does not grow with their number.
fn bucket_of(player: &str) -> Bucket {
    xxh3_64(player.as_bytes()) % threshold!(PLAYER_INDEX_BUCKETS)
}

impl PlayerIndexes {
    pub(in crate::partition) fn new(size_bytes_max: usize) -> Self {
        Self(Arc::new(RwLock::new(Indexes {
            by_key: BTreeMap::new(),
            size_bytes: 0,
            size_bytes_max,
        })))
    }

    pub(in crate::partition) fn size_bytes(&self) -> usize {
        self.0.read().size_bytes
    }

    /// Changes the budget, and drops the events that no longer fit.
    pub(in crate::partition) fn limit_to(&self, size_bytes_max: usize) {
        let mut all = self.0.write();
        all.size_bytes_max = size_bytes_max;
        if all.size_bytes > size_bytes_max {
            all.shrink_to(size_bytes_max);
        }
    }

    /// Returns the indexes for a reader of `players`, or of everybody. `filter` must name none.
    pub(super) fn of(
        &self,
        partition: PartitionId,
        filter: &Filter,
        players: &[String],
    ) -> PlayerIndex {
        let is_by_player = !players.is_empty();
        let key = |hunts: &[String]| Key {
            partition,
            filter: Filter {
                hunts: hunts.to_vec(),
                ..filter.clone()
            },
            is_by_player,
        };
        let has_few_hunts =
            (1..=limits::PLAYER_INDEXES_PER_READER_MAX).contains(&filter.hunts.len());
        let keys = if has_few_hunts && filter.hunt_prefixes.is_empty() {
            filter.hunts.chunks(1).map(key).collect()
        } else {
            vec![key(&filter.hunts)]
        };
        let buckets = if is_by_player {
            players.iter().map(|player| bucket_of(player)).collect()
        } else {
            BTreeSet::from([0])
        };
        PlayerIndex {
            all: self.clone(),
            keys,
            buckets,
            is_subscribed: false,
        }
    }

    /// Drops the chunks that are unused, or below their partition's `history_start`.
    /// Returns the size of the rest.
    pub(crate) fn evict(&self, history_start: impl Fn(PartitionId) -> u64) -> usize {
        let all = &mut *self.0.write();
        all.by_key.retain(|key, index| {
            let history_start = history_start(key.partition);
            let unneeded = index.chunks.extract_if(.., |_, chunk| {
                chunk.end_index <= history_start
                    || chunk.last_used.lock().elapsed() >= limits::PLAYER_INDEX_UNUSED_MAX
            });
            index.size_bytes -= unneeded.map(|(_, chunk)| chunk.size_bytes()).sum::<usize>();
            !index.chunks.is_empty()
        });
        all.size_bytes = all.by_key.values().map(|index| index.size_bytes).sum();
        all.size_bytes
    }
}

/// A reader's handle to the indexes for its filter.
pub(super) struct PlayerIndex {
    all: PlayerIndexes,
    keys: Vec<Key>,
    buckets: BTreeSet<Bucket>,
    pub(super) is_subscribed: bool,
}

impl PlayerIndex {
    /// Passes the events of the reader's buckets to `visit`, in order, until a chunk or `entries` ends.
    /// Returns the log index to go on from; `None` if the first entry is not covered.
    pub(super) fn visit(
        &self,
        entries: Range<u64>,
        from_offset: u64,
        mut visit: impl FnMut(u64, CommittedEvent<'_>) -> ControlFlow<()>,
    ) -> Option<u64> {
        let all = self.all.0.read();
        let (mut lists, mut end_index) = (Vec::new(), entries.end);
        for key in &self.keys {
            let chunk = all.chunk_with(key, entries.start)?;
            *chunk.last_used.lock() = Instant::now();
            end_index = end_index.min(chunk.end_index);
            lists.extend(
                self.buckets
                    .iter()
                    .map(|bucket| chunk.events(*bucket, from_offset)),
            );
        }
        let events = lists
            .into_iter()
            .kmerge_by(|(_, one), (_, other)| one.offset < other.offset);
        for (log_index, event) in events.take_while(|(log_index, _)| *log_index < end_index) {
            if visit(log_index, event).is_break() {
                return Some(log_index.max(entries.start));
            }
        }
        Some(end_index)
    }

    /// Adds `entry` to the indexes that lack it.
    pub(super) fn add_entry(&self, entry: &ReadEntry) {
        for key in &self.keys {
            if self.is_to_add(key, entry.index)
                && let Some(copies) = Copies::of(entry, key)
            {
                self.all
                    .0
                    .write()
                    .add(key, entry.index..entry.index + 1, &copies);
            }
        }
    }

    /// Notes that no player has a matching event in `entries`.
    pub(super) fn add_gap(&self, entries: Range<u64>) {
        for key in &self.keys {
            if self.is_to_add(key, entries.end - 1) {
                self.all
                    .0
                    .write()
                    .add(key, entries.clone(), &Copies::default());
            }
        }
    }

    /// Subscribers add even what displaces newer events. After a long break, thousands resume from the
    /// same place, and they never catch up if each scans alone.
    fn is_to_add(&self, key: &Key, log_index: u64) -> bool {
        let all = self.all.0.read();
        all.chunk_with(key, log_index).is_none()
            && (self.is_subscribed || !all.is_too_old(key, log_index))
    }
}

impl Copies {
    /// Returns `None` if an event is the clock's. Also `None` for damage, which the reader's scan then reports.
    fn of(entry: &ReadEntry, key: &Key) -> Option<Self> {
        let mut copies = Self::default();
        if entry.data.is_empty() {
            return Some(copies);
        }
        let mut events = committed::events_from(&entry.data, &entry.record, 0, &key.filter).ok()?;
        while let Some(committed) = events.next().transpose().ok()? {
            let bucket = match committed.event.player {
                _ if !key.is_by_player => 0,
                "" => continue,
                player => bucket_of(player),
            };
            let start = copies.bytes.len();
            events.put_copy(entry.index, &committed, &mut copies.bytes)?;
            copies.events.push((bucket, start..copies.bytes.len()));
        }
        Some(copies)
    }
}

impl Indexes {
    fn chunk_with(&self, key: &Key, log_index: u64) -> Option<&Chunk> {
        let (_, chunk) = self
            .by_key
            .get(key)?
            .chunks
            .range(..=log_index)
            .next_back()?;
        (log_index < chunk.end_index).then_some(chunk)
    }

    /// Whether the entry lies before all of a large index, and the budget is full. Its copies would
    /// displace newer ones of the same index, which the reader then has to copy again.
    fn is_too_old(&self, key: &Key, log_index: u64) -> bool {
        let is_full = self.size_bytes > self.size_bytes_max - 2 * self.chunk_bytes_max();
        is_full
            && self.by_key.get(key).is_some_and(|index| {
                index.size_bytes > self.size_bytes_max / 3
                    && index.chunks.range(..=log_index).next().is_none()
            })
    }

    fn chunk_bytes_max(&self) -> usize {
        self.size_bytes_max / limits::PLAYER_INDEX_CHUNKS
    }

    fn add(&mut self, key: &Key, entries: Range<u64>, copies: &Copies) {
        let largest = self.chunk_bytes_max();
        let (before, index) = match self.by_key.get_mut(key) {
            Some(index) => (index.size_bytes, index),
            None => (0, self.by_key.entry(key.clone()).or_insert(Index::new(key))),
        };
        // A small index has small chunks, so that it too can lose only its oldest events.
        let chunk_bytes = (index.size_bytes / 3).clamp(largest / 16, largest);
        index.add(entries, copies, chunk_bytes);
        self.size_bytes += index.size_bytes - before;
        if self.size_bytes > self.size_bytes_max {
            crossed!(PLAYER_INDEXES_BYTES_MAX);
            self.shrink_to(self.size_bytes_max - largest / 2);
        }
    }

    /// Drops the least recently used chunks of the indexes that have been unused for longest. Among the
    /// indexes in use the largest goes first, so that positions do not displace guesses.
    fn shrink_to(&mut self, size_bytes: usize) {
        let rank = |(key, index): (&Key, &Index)| {
            let unused = index
                .chunks
                .values()
                .map(|chunk| chunk.last_used.lock().elapsed());
            let unused_minutes = unused.min().unwrap_or_default().as_secs() / 60;
            (unused_minutes, index.size_bytes, key.clone())
        };
        let mut victims: BinaryHeap<_> = self.by_key.iter().map(rank).collect();
        while self.size_bytes > size_bytes
            && let Some((unused_minutes, _, key)) = victims.pop()
        {
            let index = self.by_key.get_mut(&key).expect("it is listed");
            let freed = index
                .pop_least_used()
                .map_or(index.size_bytes, |chunk| chunk.size_bytes());
            self.size_bytes -= freed;
            index.size_bytes -= freed;
            if index.size_bytes == 0 {
                self.by_key.remove(&key);
            } else {
                victims.push((unused_minutes, index.size_bytes, key));
            }
        }
    }
}

impl Index {
    fn new(key: &Key) -> Self {
        Self {
            chunks: BTreeMap::new(),
            size_bytes: INDEX_BYTES * key.filter.hunts.len().max(1),
        }
    }

    fn pop_least_used(&mut self) -> Option<Chunk> {
        let chunks = self.chunks.iter();
        let (&first, _) = chunks.min_by_key(|(_, chunk)| *chunk.last_used.lock())?;
        if planted!(IndexChunkOffByOne)
            && let Some((_, before)) = self.chunks.range_mut(..first).next_back()
        {
            before.end_index += u64::from(before.end_index == first);
        }
        self.chunks.remove(&first)
    }

    /// Covers `entries`, the last of which has `copies`. Begins a new chunk once one has `chunk_bytes`.
    fn add(&mut self, entries: Range<u64>, copies: &Copies, chunk_bytes: usize) {
        let first = match self.chunks.range(..entries.end).next_back() {
            // Another reader has been faster.
            Some((_, last)) if last.end_index >= entries.end => return,
            Some((first, last))
                if last.end_index >= entries.start && last.size_bytes() < chunk_bytes =>
            {
                *first
            }
            Some((_, last)) => entries.start.max(last.end_index),
            None => entries.start,
        };
        self.size_bytes -= self.chunks.get(&first).map_or(0, Chunk::size_bytes);
        let chunk = self.chunks.entry(first).or_insert_with(Chunk::new);
        for (bucket, range) in &copies.events {
            chunk.push(*bucket, &copies.bytes[range.clone()]);
        }
        chunk.end_index = entries.end;
        *chunk.last_used.get_mut() = Instant::now();
        self.size_bytes += chunk.size_bytes();
    }
}
