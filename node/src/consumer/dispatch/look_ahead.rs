//! The look-ahead: the events that a coordinator keeps in memory before they are delivered.
//!
//! One reader goes through the log and fills the queues. When memory is full of events that cannot
//! be delivered soon, they are dropped, and their queues keep only an offset. So a failing or slow
//! key holds up no other. One reread later fetches such events again, for all these queues at once.

use std::ops::Range;

use huntlog_machine::committed::Filter;
use huntlog_machine::groups::{Failure, Key, Replayed};

use super::{Dispatcher, ReplayStage};
use crate::consumer::source::Chunk;
use crate::limits;

/// The rereads for each read of new events. Rereads go faster, so that their queues catch up.
const REREADS_IN_A_ROW: u32 = 4;
const DELETED: &str = "retention has deleted the event";

/// The memory that the queues take.
#[derive(Default)]
pub(super) struct Window {
    pub(super) bytes: usize,
    /// The log time at which the window became full. It stays so until a quarter is free.
    full_since_ms: Option<u64>,
    rereads_in_a_row: u32,
}

/// A range of the log that the dispatcher wants.
#[derive(Debug)]
pub(in crate::consumer) struct Fetch {
    pub(in crate::consumer) offsets: Range<u64>,
    /// The group's filter, narrowed to some hunts; `None` if it is not narrowed.
    pub(in crate::consumer) narrow: Option<Filter>,
    purpose: Purpose,
    /// The offset after the last erasure before the read.
    erased_end: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    NewEvents,
    Reread,
    Replay,
}

impl Dispatcher {
    /// Returns what to read next, if the queues may take up to `budget_bytes`.
    pub(in crate::consumer) fn next_fetch(&mut self, budget_bytes: usize) -> Option<Fetch> {
        if self.state.paused.is_some()
            || self.earliest.is_some()
            || !self.workers.values().any(|worker| worker.is_working())
        {
            return None;
        }
        let erased_end = self.erased_end;
        let fetch = |offsets, narrow, purpose| {
            Some(Fetch {
                offsets,
                narrow,
                purpose,
                erased_end,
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
        let has_new = self.has_room
            && self.read_to < self.end_offset
            && self.dirty.len() < threshold!(PROGRESS_KEYS_MAX)
            && self.queues.len() < self.queues_max();
        match self.first_reread() {
            Some(offset) if !has_new || self.window.rereads_in_a_row < REREADS_IN_A_ROW => {
                self.window.rereads_in_a_row = self.window.rereads_in_a_row.saturating_add(1);
                let narrow = (self.rereads.len() <= threshold!(GROUP_NARROW_KEYS_MAX)).then(|| {
                    let hunts = self.rereads.iter().map(|(_, key)| key.ids().0.to_owned());
                    self.state.policy.filter.for_hunts(hunts.collect())
                });
                crossed!(GROUP_NARROW_KEYS_MAX if narrow.is_none());
                // An operator can hold a key that the filter leaves out.
                let narrow = narrow.filter(|it| {
                    it.hunts
                        .iter()
                        .all(|id| self.state.policy.filter.wants_hunt(id))
                });
                fetch(offset..self.read_to, narrow, Purpose::Reread)
            }
            _ if has_new => {
                self.window.rereads_in_a_row = 0;
                fetch(self.read_to..self.end_offset, None, Purpose::NewEvents)
            }
            _ => None,
        }
    }

    /// Returns the number of queues at which no further key is taken. A queue that is ahead of the
    /// reader ends only once the reader has passed it, so it does not count against the reader.
    /// Only the hard bound comes first, which takes twice the limit of such queues to reach.
    fn queues_max(&self) -> usize {
        (self.keys_max + self.ahead.len()).min(self.keys_hard_max)
    }

    /// Whether the window has room. Drops events from a full one if they keep workers idle.
    fn make_room(&mut self, budget_bytes: usize) -> bool {
        if self.window.bytes >= budget_bytes && self.window.full_since_ms.is_none() {
            self.window.full_since_ms = Some(self.now_ms);
            for queue in self.queues.values_mut().filter(|queue| queue.is_blocked) {
                self.window.bytes -= queue.cut_to(0);
            }
        }
        let is_stuck = self
            .window
            .full_since_ms
            .is_some_and(|since_ms| self.now_ms >= since_ms + limits::LOOK_AHEAD_STUCK_MS);
        if is_stuck && self.workers.values().any(|worker| worker.is_starving()) {
            let filled = self.queues.values().filter(|queue| queue.bytes > 0).count();
            for queue in self.queues.values_mut() {
                let bytes_max = if queue.is_blocked {
                    0
                } else {
                    budget_bytes / 2 / filled.max(1)
                };
                self.window.bytes -= queue.cut_to(bytes_max);
            }
            self.reschedule_all();
        }
        self.window
            .full_since_ms
            .take_if(|_| self.window.bytes <= budget_bytes / 4 * 3);
        self.window.full_since_ms.is_none()
    }

    /// Returns the lowest offset that a queue lacks, and drops the outdated entries before it.
    fn first_reread(&mut self) -> Option<u64> {
        loop {
            let (offset, key) = self.rereads.first()?;
            if self.queues.get(key).and_then(|queue| queue.reread_from()) == Some(*offset) {
                return Some(*offset);
            }
            self.rereads.pop_first();
        }
    }

    /// Drops the events in memory after a new erasure, so that they are read again without its texts.
    /// Returns whether there is one.
    pub(in crate::consumer) fn observe_erasures(&mut self, erased_end: u64) -> bool {
        let is_new = std::mem::replace(&mut self.erased_end, erased_end) != erased_end;
        if is_new && !planted!(LookAheadKeepsErased) {
            for queue in self.queues.values_mut() {
                self.window.bytes -= queue.drop_events();
            }
            for replay in self.replays.values_mut() {
                if matches!(replay.stage, ReplayStage::Read(_)) {
                    replay.stage = ReplayStage::Unread;
                }
            }
            self.reschedule_all();
        }
        is_new
    }

    /// Takes in what was read for `fetch`.
    pub(in crate::consumer) fn feed(&mut self, fetch: Fetch, chunk: Chunk) {
        match fetch.purpose {
            _ if fetch.erased_end != self.erased_end => {}
            Purpose::NewEvents if fetch.offsets.start == self.read_to => self.feed_new(chunk),
            Purpose::NewEvents => {}
            Purpose::Reread => self.feed_reread(&fetch, chunk),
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
                        self.mark_dirty(&key);
                        self.reschedule(&key);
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
        let (mut begun, queues_max) = (Vec::new(), self.queues_max());
        for fetched in chunk.events {
            let is_full =
                self.queues.len() >= queues_max && !self.queues.contains_key(&fetched.key);
            if is_full || self.dirty.len() >= threshold!(PROGRESS_KEYS_MAX) {
                end_offset = fetched.offset;
                break;
            }
            self.read_to = fetched.offset;
            let queue = self.mark_dirty(&fetched.key);
            if queue.is_blocked && !planted!(LookAheadNotReadAgain) {
                queue.unread_from.get_or_insert(fetched.offset);
            } else if queue.unread_from.is_none() && !queue.is_blocked {
                let is_first = !queue.is_ready && queue.in_flight.is_none();
                self.window.bytes += queue.push(fetched.offset, fetched.event);
                if is_first && begun.last() != Some(&fetched.key) {
                    begun.push(fetched.key);
                }
            }
        }
        self.read_to = end_offset;
        for key in std::mem::take(&mut self.ahead) {
            self.mark_dirty(&key);
        }
        begun.iter().for_each(|key| self.reschedule(key));
    }

    /// Gives the events of a reread to every queue whose gap begins within the chunk.
    fn feed_reread(&mut self, fetch: &Fetch, chunk: Chunk) {
        let least = Key::least();
        let within = (fetch.offsets.start, least.clone())..(chunk.end_offset, least);
        let is_covered = |(_, key): &(u64, Key)| {
            fetch
                .narrow
                .as_ref()
                .is_none_or(|it| it.wants_hunt(key.ids().0))
        };
        let fed: Vec<_> = self.rereads.extract_if(within, is_covered).collect();
        let is_current = |(offset, key): &(u64, Key)| {
            self.queues.get(key).and_then(|queue| queue.reread_from()) == Some(*offset)
        };
        let fed = fed.into_iter().filter(is_current);
        // The offset up to which each queue will be complete.
        let mut fed: std::collections::BTreeMap<Key, u64> =
            fed.map(|(_, key)| (key, chunk.end_offset)).collect();
        for fetched in chunk.events {
            if let Some(complete_to) = fed.get_mut(&fetched.key).filter(|to| fetched.offset < **to)
                && let Some(queue) = self.queues.get_mut(&fetched.key)
                && queue.unread_from.is_some_and(|from| from <= fetched.offset)
            {
                match queue.is_full() {
                    true => *complete_to = fetched.offset,
                    false => self.window.bytes += queue.push(fetched.offset, fetched.event),
                }
            }
        }
        for (key, complete_to) in fed {
            let read_to = self.read_to;
            self.mark_dirty(&key).caught_up_to(complete_to, read_to);
            self.reschedule(&key);
        }
    }

    /// Notes that no node keeps the events of `fetch` below `earliest`.
    pub(in crate::consumer) fn note_deleted(&mut self, fetch: &Fetch, earliest: u64) {
        match fetch.purpose {
            Purpose::Replay => self.fail_replay(fetch.offsets.start, DELETED),
            Purpose::NewEvents | Purpose::Reread => self.earliest = Some(earliest),
        }
    }

    /// Notes that the events of `fetch` cannot be read now. A replay must not hold up other keys.
    pub(in crate::consumer) fn note_unreadable(&mut self, fetch: &Fetch) {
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
    pub(in crate::consumer) fn has_look_ahead(&self) -> bool {
        self.window.bytes > 0
    }

    /// Returns the end of the log, if only new events can give the reader something to do.
    pub(in crate::consumer) fn caught_up_at(&self) -> Option<u64> {
        (self.read_to >= self.end_offset).then_some(self.end_offset)
    }

    /// Whether deliveries may have made room, or left queues that need a reread.
    pub(in crate::consumer) fn may_fetch(&self) -> bool {
        self.window.full_since_ms.is_some() || !self.rereads.is_empty() || !self.replays.is_empty()
    }
}
