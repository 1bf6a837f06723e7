//! Waking only the subscribers that an entry matches.
//!
//! While a replica has subscribers, one task in the read pool decodes each new entry. The task
//! looks up the filters that name an event's player or hunt, and notes the event's place for each
//! filter that matches. The subscribers of those filters wake, and decode only those events.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use huntlog_machine::committed::{self, Filter};
use huntlog_machine::{Bookmark, DecodeError, EventType, RecordHeader};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::disk::{ReadEntry, read_disk};
use super::matches::{Matches, Place};
use super::tail::{AppliedMark, TailLookup};
use crate::partition::replica::Replica;

/// The filters of one replica's subscribers.
#[derive(Default)]
pub(in crate::partition) struct FanOut(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// Subscribers with equal filters share a feed.
    by_filter: HashMap<Filter, Arc<Feed>>,
    by_player: FeedsById,
    /// The feeds that name no player. Those that name no hunt either, or a prefix, are under [`ANY_HUNT`].
    by_hunt: FeedsById,
    /// The number of feeds that custom events can match. Without any, positions need no lookup.
    custom_feeds: usize,
    /// The end of the entries that have been matched.
    mark: AppliedMark,
    task: Option<AbortOnDropHandle<()>>,
}

type FeedsById = HashMap<String, Vec<Arc<Feed>>>;

/// No hunt has this id.
const ANY_HUNT: &str = "";

/// The newest matches of one filter.
struct Feed {
    filter: Filter,
    /// The rest of the filter, for an event that was looked up by its player.
    without_players: Filter,
    recent: watch::Sender<Recent>,
    /// Changed only under the lock of the table.
    subscribers: AtomicUsize,
}

struct Recent {
    /// The entry from which on every match is in `places`.
    start_index: u64,
    places: VecDeque<Place>,
}

impl Feed {
    /// Notes a match in the entry `index`. Without a bookmark, subscribers have to scan up to it.
    fn push(&self, index: u64, bookmark: Option<Bookmark>) {
        self.recent.send_if_modified(|recent| {
            let is_first_in_entry = recent.places.back().is_none_or(|last| last.index < index);
            let unlisted = match bookmark {
                Some(bookmark) => {
                    let is_full = recent.places.len() == threshold!(FEED_PLACES_MAX);
                    let oldest = recent.places.pop_front_if(|_| is_full);
                    recent.places.push_back(Place { index, bookmark });
                    crossed!(FEED_PLACES_MAX if is_full);
                    measured!(FEED_PLACES, recent.places.len());
                    oldest.map(|place| place.index - u64::from(planted!(FullFeedOffByOne)))
                }
                None => Some(index),
            };
            if let Some(unlisted) = unlisted {
                recent.start_index = recent.start_index.max(unlisted + 1);
            }
            is_first_in_entry
        });
    }
}

impl Table {
    /// Returns the map that lists `filter`, and the filter's ids in that map.
    fn listing<'f>(&mut self, filter: &'f Filter) -> (&mut FeedsById, Vec<&'f str>) {
        let ids = |ids: &'f [String]| ids.iter().map(String::as_str).collect();
        if !filter.players.is_empty() {
            (&mut self.by_player, ids(&filter.players))
        } else if !filter.hunts.is_empty() && filter.hunt_prefixes.is_empty() {
            (&mut self.by_hunt, ids(&filter.hunts))
        } else {
            (&mut self.by_hunt, vec![ANY_HUNT])
        }
    }

    /// Moves past the next entry, after matching it if it can concern a feed. `None` if the entry is
    /// damaged.
    fn pass_entry(&mut self, replica: &Replica, entry: &ReadEntry) -> Option<()> {
        // A cancelled task can run for a moment beside its successor.
        if entry.index != self.mark.next_index {
            return Some(());
        }
        if !entry.data.is_empty() {
            let is_concerned = |filter| {
                replica.machine().view().next_concerned(filter, entry.index) == Some(entry.index)
            };
            let are_many = self.by_filter.len() > threshold!(FEEDS_TESTED_MAX);
            crossed!(FEEDS_TESTED_MAX if are_many);
            if are_many || self.by_filter.keys().any(is_concerned) {
                self.match_events(entry).ok()?;
            }
            let header = RecordHeader::decode(&entry.record).ok()?;
            self.mark.end_offset = header.first_offset + header.accepted;
            self.mark.time_ms = header.time_ms;
        }
        self.mark.next_index += 1;
        Some(())
    }

    /// Adds the events of `entry` to the feeds that they match.
    fn match_events(&self, entry: &ReadEntry) -> Result<(), DecodeError> {
        let of_any_hunt = self.by_hunt.get(ANY_HUNT);
        let mut events = committed::events(&entry.data, &entry.record)?;
        while let Some(committed) = events.next().transpose()? {
            if self.custom_feeds == 0 && committed.event.kind.event_type() == EventType::Custom {
                continue;
            }
            let of_player = self.by_player.get(committed.event.player);
            let of_hunt = self.by_hunt.get(committed.event.hunt);
            let candidates = [of_player, of_hunt, of_any_hunt].into_iter().flatten();
            for feed in candidates.flatten() {
                if feed.without_players.matches(&committed) {
                    feed.push(entry.index, events.bookmark(&committed));
                    if planted!(WakeUpMissed) {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Leaves the entries up to `end` to the subscribers, which scan them or report why they cannot.
    fn give_up_to(&mut self, end: AppliedMark) {
        for feed in self.by_filter.values() {
            feed.recent.send_modify(|recent| {
                recent.start_index = recent.start_index.max(end.next_index);
            });
        }
        if self.mark.next_index < end.next_index {
            self.mark = end;
        }
    }
}

/// Matches the entries of `replica` as they are applied.
async fn match_entries(replica: Arc<Replica>) {
    let (table, mut marks) = (&replica.fan_out.0, replica.tail().watch());
    // Sleeping subscribers lag as much as this task does.
    let position = replica.track_subscriber(u64::MAX);
    let mut step_bytes = 0;
    loop {
        let AppliedMark {
            next_index,
            end_offset,
            ..
        } = table.lock().mark;
        position.store(end_offset, Ordering::Relaxed);
        let applied = marks.wait_for(|mark| mark.next_index > next_index);
        let end = *applied.await.expect("the sender is part of the replica");
        let mut pass = |entry: &ReadEntry| {
            step_bytes += entry.data.len();
            table.lock().pass_entry(&replica, entry)
        };
        let passed = if let TailLookup::Entry(entry) = replica.tail().get(next_index) {
            pass(&ReadEntry::from(&*entry))
        } else {
            let permit = replica.place_to_read().await;
            match read_disk(&replica, next_index..end.next_index, permit).await {
                Ok((entries, _permit)) if !entries.is_empty() => entries.iter().try_for_each(pass),
                _ => None,
            }
        };
        if passed.is_none() {
            table.lock().give_up_to(end);
        }
        // This task takes no turn, since every live event would then wait behind scans.
        if step_bytes > threshold!(LONG_STEP_BYTES_TARGET) {
            step_bytes = 0;
            tokio::task::yield_now().await;
        }
    }
}

/// One subscriber's registration.
pub(super) struct Subscription {
    replica: Arc<Replica>,
    feed: Arc<Feed>,
    recent: watch::Receiver<Recent>,
}

impl Subscription {
    /// Registers `filter`, which must not repeat an id. Every match in an entry that is applied
    /// from now on ends [`Self::matched`].
    pub(super) fn new(replica: Arc<Replica>, filter: &Filter) -> Self {
        let mut table = replica.fan_out.0.lock();
        if table.task.is_none() {
            table.mark = replica.tail().mark();
            let threads = &replica.budgets.read_pool.threads;
            table.task = Some(threads.spawn(match_entries(replica.clone())));
        }
        let feed = table.by_filter.get(filter).cloned().unwrap_or_else(|| {
            let feed = Arc::new(Feed {
                filter: filter.clone(),
                without_players: Filter {
                    players: Vec::new(),
                    ..filter.clone()
                },
                subscribers: AtomicUsize::new(0),
                recent: watch::Sender::new(Recent {
                    start_index: table.mark.next_index,
                    places: VecDeque::new(),
                }),
            });
            table.custom_feeds += usize::from(!filter.excludes_custom());
            table.by_filter.insert(filter.clone(), feed.clone());
            let (feeds, ids) = table.listing(filter);
            for id in ids {
                feeds.entry(id.to_owned()).or_default().push(feed.clone());
            }
            feed
        });
        feed.subscribers.fetch_add(1, Ordering::Relaxed);
        let recent = feed.recent.subscribe();
        drop(table);
        Self {
            replica,
            feed,
            recent,
        }
    }

    /// Returns the end of the entries that have been matched.
    pub(super) fn mark(&mut self) -> AppliedMark {
        // An entry is matched under this lock, so no wake-up for a later entry is cleared.
        let table = self.replica.fan_out.0.lock();
        let has_panicked = table
            .task
            .as_ref()
            .is_some_and(AbortOnDropHandle::is_finished);
        self.recent.mark_unchanged();
        // Without the task, subscribers still find their events by scanning at each progress message.
        if has_panicked {
            self.replica.tail().mark()
        } else {
            table.mark
        }
    }

    /// Whether other subscribers have the same filter.
    pub(super) fn is_shared(&self) -> bool {
        self.feed.subscribers.load(Ordering::Relaxed) > 1
    }

    /// Waits for a match after the last [`Self::mark`].
    pub(super) async fn matched(&mut self) {
        self.recent
            .changed()
            .await
            .expect("the sender is in the feed");
    }

    /// Returns the matches from the entry `start_index` on, if they are known.
    pub(super) fn find(&self, start_index: u64) -> Option<Matches> {
        let end_index = self.replica.fan_out.0.lock().mark.next_index;
        let recent = self.recent.borrow();
        let wanted = recent
            .places
            .iter()
            .filter(|place| place.index >= start_index);
        (recent.start_index..end_index)
            .contains(&start_index)
            .then(|| Matches {
                places: wanted.copied().collect(),
                end_index,
            })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut table = self.replica.fan_out.0.lock();
        if self.feed.subscribers.fetch_sub(1, Ordering::Relaxed) > 1 {
            return;
        }
        table.custom_feeds -= usize::from(!self.feed.filter.excludes_custom());
        table.by_filter.remove(&self.feed.filter);
        let (feeds, ids) = table.listing(&self.feed.filter);
        for id in ids {
            let listed = feeds.get_mut(id).expect("the feed is listed");
            listed.retain(|feed| !Arc::ptr_eq(feed, &self.feed));
            if listed.is_empty() {
                feeds.remove(id);
            }
        }
        if table.by_filter.is_empty() {
            *table = Table::default();
        }
    }
}
