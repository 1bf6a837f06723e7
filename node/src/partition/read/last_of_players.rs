//! The search for the newest events of a few players.
//!
//! Each such search would pass the events of all other players, and one for a new player would pass the
//! whole log. So the first search notes the places of everybody's newest events, and later ones only add
//! the new entries. Searches whose filters differ only in the players share those places. Appends pay
//! nothing, and nothing is stored.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use huntlog_machine::committed::Filter;
use huntlog_raft::PartitionId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::disk::ReadEventsError;
use super::matches::Matches;
use super::newest_places::{Lookup, Stretch, Stretches};
use super::reader::EventReader;
use super::tail::AppliedMark;
use crate::limits;
use crate::partition::replica::Replica;

/// A partition, and a filter without players.
type Key = (PartitionId, Filter);

/// The places that one node remembers.
pub(crate) struct PlayerPlaces {
    by_key: Mutex<BTreeMap<Key, Account>>,
    /// The sum of the accounts. Apply reads it, and must not wait for a lock.
    size_bytes: AtomicUsize,
    size_bytes_max: AtomicUsize,
}

struct Account {
    surveyed: Arc<Surveyed>,
    size_bytes: usize,
    last_used: Instant,
}

#[derive(Default)]
struct Surveyed {
    stretches: Mutex<Stretches>,
    /// Held during a long survey, so that searches share the work and do not repeat it.
    turn: tokio::sync::Mutex<()>,
}

impl PlayerPlaces {
    pub(in crate::partition) fn new(size_bytes_max: usize) -> Self {
        Self {
            by_key: Mutex::default(),
            size_bytes: AtomicUsize::new(0),
            size_bytes_max: AtomicUsize::new(size_bytes_max),
        }
    }

    pub(in crate::partition) fn size_bytes(&self) -> usize {
        self.size_bytes.load(Relaxed)
    }

    /// Changes the budget, and drops the places that no longer fit or have been unused for long.
    pub(in crate::partition) fn limit_to(&self, size_bytes_max: usize) {
        self.size_bytes_max.store(size_bytes_max, Relaxed);
        self.evict(&mut self.by_key.lock());
    }

    fn surveyed(&self, key: &Key) -> Arc<Surveyed> {
        let mut by_key = self.by_key.lock();
        let Some(account) = by_key.get_mut(key) else {
            return Arc::default();
        };
        account.last_used = Instant::now();
        account.surveyed.clone()
    }

    /// Adds a stretch. Returns the key's places from now on; `None` if they do not fit into the budget.
    fn add(&self, key: &Key, stretch: Stretch) -> Option<Arc<Surveyed>> {
        let new_account = || Account {
            surveyed: Arc::default(),
            size_bytes: 0,
            last_used: Instant::now(),
        };
        let surveyed = {
            let mut by_key = self.by_key.lock();
            let account = by_key.entry(key.clone()).or_insert_with(new_account);
            account.surveyed.clone()
        };
        let size_bytes = {
            let mut stretches = surveyed.stretches.lock();
            stretches.insert(stretch);
            stretches.size_bytes() + size_of_filter(&key.1)
        };

        let mut by_key = self.by_key.lock();
        let account = by_key.get_mut(key)?;
        account.size_bytes = size_bytes;
        account.last_used = Instant::now();
        // Places that cannot fit must not displace those of other filters.
        if size_bytes > self.size_bytes_max.load(Relaxed) {
            by_key.remove(key);
        }
        self.evict(&mut by_key);
        by_key.contains_key(key).then_some(surveyed)
    }

    fn evict(&self, by_key: &mut BTreeMap<Key, Account>) {
        by_key.retain(|_, it| it.last_used.elapsed() < limits::PLAYER_INDEX_UNUSED_MAX);
        let mut size_bytes = by_key.values().map(|it| it.size_bytes).sum();
        while size_bytes > self.size_bytes_max.load(Relaxed)
            && let Some((key, _)) = by_key.iter().min_by_key(|(_, it)| it.last_used)
        {
            let key = key.clone();
            size_bytes -= by_key.remove(&key).map_or(0, |it| it.size_bytes);
        }
        self.size_bytes.store(size_bytes, Relaxed);
    }
}

/// Returns about the memory of a key. Its minimum bounds the number of keys, which an eviction visits.
fn size_of_filter(filter: &Filter) -> usize {
    let names = filter
        .hunts
        .iter()
        .chain(&filter.hunt_prefixes)
        .chain(&filter.custom_types);
    names
        .map(|name| size_of::<String>() + name.len())
        .sum::<usize>()
        + (16 << 10)
}

/// The result of a search for the newest events.
pub(crate) struct Newest {
    pub(crate) count: usize,
    /// The offset of the oldest of them.
    pub(crate) first_offset: Option<u64>,
    /// Their places, if the search has found those too.
    pub(crate) matches: Option<Matches>,
}

/// Finds the newest `count` events that match `filter` within `offsets`, which this node has applied
/// up to `end`. Returns `None` if only a plain search can find them.
pub(crate) async fn last_of_players(
    replica: &Arc<Replica>,
    filter: &Filter,
    offsets: Range<u64>,
    count: usize,
    end: AppliedMark,
) -> Result<Option<Newest>, ReadEventsError> {
    let mut key = (replica.log().id(), filter.clone());
    let mut players = std::mem::take(&mut key.1.players);
    players.sort_unstable();
    players.dedup();
    let places = &replica.budgets.room.player_places;
    let mut surveyed = places.surveyed(&key);
    let mut width: u64 = threshold!(LAST_WINDOW_OFFSETS_MIN);
    let found = loop {
        let current = surveyed.clone();
        let _turn = match width >= limits::LONG_SURVEY_OFFSETS_MIN {
            true => Some(current.turn.lock().await),
            false => None,
        };
        let lookup = current
            .stretches
            .lock()
            .look_up(&players, offsets.clone(), count);
        let gap = match lookup {
            Lookup::Found(found) => break found,
            Lookup::Gap(gap) => gap,
            Lookup::Unknown => return Ok(None),
        };

        let low = gap.end.saturating_sub(width).max(gap.start);
        let reader = EventReader::new(replica.clone(), low, key.1.clone()).await?;
        let stretch = reader.survey(gap.end, end).await?;
        if stretch.is_incomplete {
            return Ok(None);
        }
        match places.add(&key, stretch) {
            Some(kept) => surveyed = kept,
            None => return Ok(None),
        }
        width = (2 * width).min(limits::SURVEY_OFFSETS_MAX);
    };

    Ok(Some(Newest {
        count: found.len(),
        first_offset: found.last().map(|it| it.offset),
        matches: Some(Matches {
            places: found.iter().rev().map(|it| it.place).collect(),
            end_index: end.next_index,
        }),
    }))
}
