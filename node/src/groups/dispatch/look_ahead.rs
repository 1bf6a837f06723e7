//! The look-ahead: the events that a host keeps in memory before they are delivered.
//!
//! One reader goes through the log and fills the lanes. When memory is full of events that cannot
//! be delivered soon, they are dropped, and their lanes keep only an offset. So a failing or slow
//! key holds up no other. A *sweep* later reads such events again, for all these lanes at once.

use std::ops::Range;

use huntlog_machine::groups::{Failure, Key, Replayed};
use huntlog_machine::history::Filter;

use super::{Dispatcher, ReplayStage};
use crate::groups::source::Chunk;
use crate::limits;

/// The sweeps for each read of new events. Sweeps go faster, so that their lanes catch up.
const SWEEPS_IN_A_ROW: u32 = 4;
const DELETED: &str = "retention has deleted the event";

/// The memory that the lanes take.
#[derive(Default)]
pub(super) struct Window {
    pub(super) bytes: usize,
    /// The log time at which the window became full. It stays so until a quarter is free.
    full_since_ms: Option<u64>,
    sweeps: u32,
}

/// A range of the log that the dispatcher wants.
#[derive(Debug)]
pub(in crate::groups) struct Fetch {
    pub(in crate::groups) offsets: Range<u64>,
    /// The group's filter, narrowed to some hunts; `None` if it is not narrowed.
    pub(in crate::groups) narrow: Option<Filter>,
    purpose: Purpose,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    NewEvents,
    Sweep,
    Replay,
}

impl Dispatcher {
    /// Returns what to read next, if the lanes may take up to `budget_bytes`.
    pub(in crate::groups) fn next_fetch(&mut self, budget_bytes: usize) -> Option<Fetch> {
        if self.state.paused.is_some()
            || self.earliest.is_some()
            || !self.seats.values().any(|seat| seat.is_working())
        {
            return None;
        }
        let fetch = |offsets, narrow, purpose| {
            Some(Fetch {
                offsets,
                narrow,
                purpose,
            })
        };
        if let Some((offset, _)) = self
            .replays
            .iter()
            .find(|(_, it)| matches!(it.stage, ReplayStage::Unread))
        {
            return fetch(*offset..offset + 1, None, Purpose::Replay);
        }
        if !self.make_room(budget_bytes) {
            return None;
        }
        let has_new = self.read_to < self.end_offset
            && self.dirty.len() < limits::RIDE_KEYS_MAX
            && self.lanes.len() < self.lanes_max();
        match self.first_hungry() {
            Some(offset) if !has_new || self.window.sweeps < SWEEPS_IN_A_ROW => {
                self.window.sweeps = self.window.sweeps.saturating_add(1);
                let narrow = (self.hungry.len() <= limits::GROUP_NARROW_KEYS_MAX).then(|| Filter {
                    hunts: self
                        .hungry
                        .iter()
                        .map(|(_, key)| key.ids().0.to_owned())
                        .collect(),
                    ..self.state.policy.filter.clone()
                });
                // An operator can hold a key that the filter leaves out.
                let narrow = narrow.filter(|it| {
                    it.hunts
                        .iter()
                        .all(|id| self.state.policy.filter.wants_hunt(id))
                });
                fetch(offset..self.read_to, narrow, Purpose::Sweep)
            }
            _ if has_new => {
                self.window.sweeps = 0;
                fetch(self.read_to..self.end_offset, None, Purpose::NewEvents)
            }
            _ => None,
        }
    }

    /// Returns the number of lanes at which no further key is taken. A lane that is ahead of the
    /// reader ends only once the reader has passed it, so it does not count against the reader.
    /// Only the hard bound comes first, which takes twice the limit of such lanes to reach.
    fn lanes_max(&self) -> usize {
        (self.keys_max + self.ahead.len()).min(self.keys_hard_max)
    }

    /// Whether the window has room. Drops events from a full one if they keep workers idle.
    fn make_room(&mut self, budget_bytes: usize) -> bool {
        if self.window.bytes >= budget_bytes && self.window.full_since_ms.is_none() {
            self.window.full_since_ms = Some(self.now_ms);
            for lane in self.lanes.values_mut().filter(|lane| lane.is_blocked) {
                self.window.bytes -= lane.cut_to(0);
            }
        }
        let is_stuck = self
            .window
            .full_since_ms
            .is_some_and(|since_ms| self.now_ms >= since_ms + limits::LOOK_AHEAD_STUCK_MS);
        if is_stuck && self.seats.values().any(|seat| seat.is_starving()) {
            let filled = self.lanes.values().filter(|lane| lane.bytes > 0).count();
            for lane in self.lanes.values_mut() {
                let bytes_max = if lane.is_blocked {
                    0
                } else {
                    budget_bytes / 2 / filled.max(1)
                };
                self.window.bytes -= lane.cut_to(bytes_max);
            }
            self.review_all();
        }
        self.window
            .full_since_ms
            .take_if(|_| self.window.bytes <= budget_bytes / 4 * 3);
        self.window.full_since_ms.is_none()
    }

    /// Returns the lowest offset that a lane lacks, and drops the outdated entries before it.
    fn first_hungry(&mut self) -> Option<u64> {
        loop {
            let (offset, key) = self.hungry.first()?;
            if self.lanes.get(key).and_then(|lane| lane.lacks()) == Some(*offset) {
                return Some(*offset);
            }
            self.hungry.pop_first();
        }
    }

    /// Takes in what was read for `fetch`.
    pub(in crate::groups) fn feed(&mut self, fetch: Fetch, chunk: Chunk) {
        match fetch.purpose {
            Purpose::NewEvents if fetch.offsets.start == self.read_to => self.feed_new(chunk),
            Purpose::NewEvents => {}
            Purpose::Sweep => self.feed_again(&fetch, chunk),
            Purpose::Replay => {
                let offset = fetch.offsets.start;
                let replay = self
                    .replays
                    .get_mut(&offset)
                    .filter(|it| matches!(it.stage, ReplayStage::Unread));
                match (replay, chunk.events.into_iter().next()) {
                    (Some(replay), Some(fetched)) => {
                        replay.stage = ReplayStage::Read(fetched.event);
                        let key = replay.key.clone();
                        self.touch(&key);
                        self.review(&key);
                    }
                    (Some(_), None) if chunk.end_offset > offset => {
                        self.fail_replay(offset, DELETED)
                    }
                    _ => {}
                }
            }
        }
    }

    fn feed_new(&mut self, chunk: Chunk) {
        let mut end_offset = chunk.end_offset;
        let (mut begun, lanes_max) = (Vec::new(), self.lanes_max());
        for fetched in chunk.events {
            let is_full = self.lanes.len() >= lanes_max && !self.lanes.contains_key(&fetched.key);
            if is_full || self.dirty.len() >= limits::RIDE_KEYS_MAX {
                end_offset = fetched.offset;
                break;
            }
            self.read_to = fetched.offset;
            let lane = self.touch(&fetched.key);
            if lane.is_blocked && !planted!(LookAheadNotReadAgain) {
                lane.unread_from.get_or_insert(fetched.offset);
            } else if lane.unread_from.is_none() && !lane.is_blocked {
                let is_first = !lane.is_ready && lane.hand.is_none();
                self.window.bytes += lane.push(fetched.offset, fetched.event);
                if is_first && begun.last() != Some(&fetched.key) {
                    begun.push(fetched.key);
                }
            }
        }
        self.read_to = end_offset;
        for key in std::mem::take(&mut self.ahead) {
            self.touch(&key);
        }
        begun.iter().for_each(|key| self.review(key));
    }

    /// Gives the events of a sweep to every hungry lane whose gap begins within the chunk.
    fn feed_again(&mut self, fetch: &Fetch, chunk: Chunk) {
        let least = Key::least();
        let within = (fetch.offsets.start, least.clone())..(chunk.end_offset, least);
        let is_covered = |(_, key): &(u64, Key)| {
            fetch
                .narrow
                .as_ref()
                .is_none_or(|it| it.wants_hunt(key.ids().0))
        };
        let fed: Vec<_> = self.hungry.extract_if(within, is_covered).collect();
        let is_current = |(offset, key): &(u64, Key)| {
            self.lanes.get(key).and_then(|lane| lane.lacks()) == Some(*offset)
        };
        let fed = fed.into_iter().filter(is_current);
        // The offset up to which each lane will be complete.
        let mut fed: std::collections::BTreeMap<Key, u64> =
            fed.map(|(_, key)| (key, chunk.end_offset)).collect();
        for fetched in chunk.events {
            if let Some(complete_to) = fed.get_mut(&fetched.key).filter(|to| fetched.offset < **to)
                && let Some(lane) = self.lanes.get_mut(&fetched.key)
                && lane.unread_from.is_some_and(|from| from <= fetched.offset)
            {
                match lane.is_full() {
                    true => *complete_to = fetched.offset,
                    false => self.window.bytes += lane.push(fetched.offset, fetched.event),
                }
            }
        }
        for (key, complete_to) in fed {
            let read_to = self.read_to;
            self.touch(&key).caught_up_to(complete_to, read_to);
            self.review(&key);
        }
    }

    /// Notes that no node keeps the events of `fetch` below `earliest`.
    pub(in crate::groups) fn note_deleted(&mut self, fetch: &Fetch, earliest: u64) {
        match fetch.purpose {
            Purpose::Replay => self.fail_replay(fetch.offsets.start, DELETED),
            Purpose::NewEvents | Purpose::Sweep => self.earliest = Some(earliest),
        }
    }

    /// Notes that the events of `fetch` cannot be read now. A replay must not hold up other keys.
    pub(in crate::groups) fn note_unreadable(&mut self, fetch: &Fetch) {
        if fetch.purpose == Purpose::Replay {
            self.fail_replay(
                fetch.offsets.start,
                "the event could not be read; replay it again",
            );
        }
    }

    fn fail_replay(&mut self, offset: u64, reason: &str) {
        if let (Some(replay), Some(parked)) =
            (self.replays.get_mut(&offset), self.state.parked_at(offset))
        {
            let failure = Failure {
                attempt: parked.attempts.saturating_add(1),
                park: true,
                delay_ms: None,
                reason: reason.to_owned(),
            };
            replay.stage = ReplayStage::Settled(Replayed {
                offset,
                failure: Some(failure),
            });
        } else {
            self.replays.remove(&offset);
        }
    }
}

impl Dispatcher {
    pub(in crate::groups) fn has_look_ahead(&self) -> bool {
        self.window.bytes > 0
    }

    /// Returns the end of the log, if only new events can give the reader something to do.
    pub(in crate::groups) fn caught_up_at(&self) -> Option<u64> {
        (self.read_to >= self.end_offset).then_some(self.end_offset)
    }

    /// Whether deliveries may have made room, or left lanes hungry.
    pub(in crate::groups) fn may_fetch(&self) -> bool {
        self.window.full_since_ms.is_some() || !self.hungry.is_empty() || !self.replays.is_empty()
    }
}
