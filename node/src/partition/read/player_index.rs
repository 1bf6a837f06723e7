//! Indexes of players' events, which readers build in memory while they scan.
//!
//! Readers whose filters differ only in the players share an index. The first reader to pass an
//! entry notes the places of all players' events in it, and later readers go straight to their
//! own. So appends pay nothing, and nothing is stored. The applied log never changes, so an index
//! stays true. Entries that an index does not cover are scanned.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use huntlog_machine::EventType;
use huntlog_machine::committed::{self, Filter};
use huntlog_raft::PartitionId;
use parking_lot::Mutex;
use rangemap::RangeSet;
use tokio::time::Instant;

use super::disk::ReadEntry;
use super::matches::{Matches, Place, within};
use crate::limits;

/// About the memory that an id or a range takes in a collection, without the id's text.
const ITEM_BYTES: usize = 96;
/// About the memory of an empty index.
const INDEX_BYTES: usize = 1024;

/// A partition, and a filter without players.
type Key = (PartitionId, Filter);

/// The indexes of one node. Clones share them.
#[derive(Clone)]
pub(crate) struct PlayerIndexes(Arc<Mutex<Indexes>>);

struct Indexes {
    by_key: HashMap<Key, Index>,
    size_bytes: usize,
    size_bytes_max: usize,
}

struct Index {
    /// The entries whose matching events are all listed.
    covered: RangeSet<u64>,
    by_player: HashMap<Box<str>, Places>,
    /// The size of all but `covered`.
    listed_bytes: usize,
    last_used: Instant,
}

#[derive(Default)]
struct Places {
    list: Vec<Place>,
    /// Readers can begin anywhere, so older places can be added after newer ones.
    is_unsorted: bool,
}

impl Places {
    fn sorted(&mut self) -> &[Place] {
        if std::mem::take(&mut self.is_unsorted) {
            self.list.sort();
        }
        &self.list
    }
}

impl PlayerIndexes {
    pub(in crate::partition) fn new(size_bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Indexes {
            by_key: HashMap::new(),
            size_bytes: 0,
            size_bytes_max,
        })))
    }

    /// Returns the index for a reader; `None` if its filter names no players.
    pub(super) fn of(&self, partition: PartitionId, filter: &Filter) -> Option<PlayerIndex> {
        let mut shared = filter.clone();
        let players = std::mem::take(&mut shared.players);
        (!players.is_empty()).then(|| PlayerIndex {
            all: self.clone(),
            key: (partition, shared),
        })
    }

    /// Drops the indexes that are unused. Without room, also drops those that cover entries below
    /// their partition's `history_start`. Returns the size of the rest.
    pub(crate) fn evict(&self, history_start: impl Fn(PartitionId) -> u64) -> usize {
        let mut all = self.0.lock();
        let is_full = !all.has_room();
        all.by_key.retain(|(partition, _), index| {
            let is_outdated = is_full
                && index
                    .covered
                    .first()
                    .is_some_and(|first| first.start < history_start(*partition));
            !is_outdated && index.last_used.elapsed() < limits::PLAYER_INDEX_UNUSED_MAX
        });
        all.size_bytes = all.by_key.values().map(Index::size_bytes).sum();
        all.size_bytes
    }
}

/// A reader's handle to the index for its filter.
pub(super) struct PlayerIndex {
    all: PlayerIndexes,
    key: Key,
}

impl PlayerIndex {
    /// Returns the events of `players` from the entry `start_index` on, if that entry is covered.
    pub(super) fn find(&self, players: &[String], start_index: u64) -> Option<Matches> {
        let mut all = self.all.0.lock();
        let index = all.by_key.get_mut(&self.key)?;
        index.last_used = Instant::now();
        let mut end_index = index.covered.get(&start_index)?.end;
        let mut places = Vec::new();
        for player in players {
            let listed = index.by_player.get_mut(player.as_str());
            let listed = listed.map(Places::sorted).unwrap_or_default();
            // A long list is returned in parts, each of whole entries.
            let share = limits::PLAYER_INDEX_MATCHES_TARGET / players.len();
            if let Some(last) = within(listed, start_index, end_index).get(share) {
                end_index = last.index + 1;
            }
            places.extend(within(listed, start_index, end_index));
        }
        drop(all);
        places.sort_unstable();
        Some(Matches { places, end_index })
    }

    /// Adds `entry`, and returns the events of the sorted `players` in it. `None` if the entry cannot
    /// be indexed, or there is no room.
    pub(super) fn add_entry(&self, entry: &ReadEntry, players: &[String]) -> Option<Matches> {
        if !self.all.0.lock().has_room() {
            return None;
        }
        let events = self.events_of(entry)?;
        self.add(entry.index..entry.index + 1, &events);
        let is_wanted = |player| {
            players
                .binary_search_by_key(&player, String::as_str)
                .is_ok()
        };
        let own = events.into_iter().filter(|(player, _)| is_wanted(*player));
        Some(Matches {
            places: own.map(|(_, place)| place).collect(),
            end_index: entry.index + 1,
        })
    }

    /// Notes that no player has a matching event in `entries`.
    pub(super) fn add_gap(&self, entries: Range<u64>) {
        self.add(entries, &[]);
    }

    /// Returns the players' matching events. `None` if one is a custom event, since positions would
    /// fill any index. Also `None` for damage, which the reader's scan then reports.
    fn events_of<'a>(&'a self, entry: &'a ReadEntry) -> Option<Vec<(&'a str, Place)>> {
        let mut found = Vec::new();
        if entry.data.is_empty() {
            return Some(found);
        }
        let mut events = committed::events_from(&entry.data, &entry.record, 0, &self.key.1).ok()?;
        while let Some(committed) = events.next().transpose().ok()? {
            if committed.event.player.is_empty() {
                continue;
            }
            if committed.event.kind.event_type() == EventType::Custom {
                return None;
            }
            let (index, bookmark) = (entry.index, events.bookmark(&committed)?);
            found.push((committed.event.player, Place { index, bookmark }));
        }
        Some(found)
    }

    /// Covers `entries`, the first of which has `events`, if there is room.
    fn add(&self, entries: Range<u64>, events: &[(&str, Place)]) {
        let all = &mut *self.all.0.lock();
        if !all.has_room() {
            return;
        }
        let (before, index) = match all.by_key.get_mut(&self.key) {
            Some(index) => (index.size_bytes(), index),
            None => {
                let new = Index::new(&self.key.1);
                (0, all.by_key.entry(self.key.clone()).or_insert(new))
            }
        };
        // Another reader may have been faster.
        if !index.covered.contains(&entries.start) {
            for &(player, place) in events {
                index.insert(player, place);
            }
        }
        index.covered.insert(entries);
        all.size_bytes = all.size_bytes - before + index.size_bytes();
    }
}

impl Indexes {
    /// A full index stops growing. If it evicted another one that is in use, the two would be
    /// rebuilt in turn, which costs more than scanning.
    fn has_room(&self) -> bool {
        self.size_bytes < self.size_bytes_max
    }
}

impl Index {
    fn new(filter: &Filter) -> Self {
        let hunts_bytes: usize = filter.hunts.iter().map(|id| ITEM_BYTES + id.len()).sum();
        Self {
            covered: RangeSet::new(),
            by_player: HashMap::new(),
            listed_bytes: INDEX_BYTES + hunts_bytes,
            last_used: Instant::now(),
        }
    }

    fn size_bytes(&self) -> usize {
        self.listed_bytes + self.covered.len() * ITEM_BYTES
    }

    fn insert(&mut self, player: &str, place: Place) {
        let places = match self.by_player.get_mut(player) {
            Some(places) => places,
            None => {
                self.listed_bytes += ITEM_BYTES + player.len();
                self.by_player.entry(player.into()).or_default()
            }
        };
        let list = &mut places.list;
        if list.len() == list.capacity() {
            // Doubling would leave up to half of the budget unused.
            list.reserve_exact(list.len() / 4 + 2);
            self.listed_bytes += (list.capacity() - list.len()) * size_of::<Place>();
        }
        places.is_unsorted |= list.last() > Some(&place);
        list.push(place);
    }
}
