//! The decisions of a group's host: what to read, whom to hand it to, and what to write down.
//!
//! A dispatcher does no IO and reads no clock. It keeps a *lane* for each key in work, and a *seat*
//! for each worker. Fences, attempts, retry times and holds are looked up in the replicated state
//! whenever they are needed, so a dispatcher never has a copy that could differ.
//!
//! | module | content |
//! |---|---|
//! | `lane` | one key's events in memory, and its delivery |
//! | `look_ahead` | what to read next, and what to drop when memory is full |
//! | `seats` | attaching, leaving, and leases |
//! | `deliveries` | handing out, settling and taking back |
//! | `unavailable` | the waits of keys and workers whose handlers are unavailable |
//! | `ride` | the reports that go into the log |

mod deliveries;
mod lane;
mod look_ahead;
mod ride;
mod seats;
#[cfg(test)]
mod tests;
mod unavailable;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use huntlog_machine::groups::{ConsumerGroup, Key, Replayed};
use huntlog_machine::{Limits, RELEASE_0_5};
use huntlog_proto::encoded::Events;
use huntlog_proto::v1;

use crate::limits;
use lane::Lane;
pub(crate) use seats::Link;
use seats::Seat;

/// The host's memory of one group.
pub(super) struct Dispatcher {
    /// The replicated state, as last observed.
    state: Arc<ConsumerGroup>,
    /// The time by this node's clock, as last observed.
    now_ms: u64,
    /// The log's time, as last observed. It is ahead after a clock was set back.
    log_ms: u64,
    /// The end of the log, as last observed.
    end_offset: u64,
    /// The feature level in force, as last observed.
    level: u32,
    /// The group's loss, as last measured. It includes what the state does not have yet.
    loss: v1::GroupLoss,
    keys_max: usize,
    /// The most lanes there can be, with the keys that workers bring to a new host.
    keys_hard_max: usize,
    /// Every matching event below this offset is settled, or belongs to a lane.
    read_to: u64,
    lanes: HashMap<Key, Lane>,
    seats: BTreeMap<Arc<str>, Seat>,
    /// The last number given to a link.
    links: u64,
    /// The lanes that the next ride has to look at.
    dirty: Vec<Key>,
    /// The lanes that wait for the reader to pass them. They are looked at again when it moves.
    ahead: BTreeSet<Key>,
    /// The lanes that wait for a retry, by its time.
    due: BTreeSet<(u64, Key)>,
    /// The lanes that want dropped events read again, by the first offset that they lack.
    hungry: BTreeSet<(u64, Key)>,
    replays: BTreeMap<u64, Replay>,
    /// The earliest offset that any node keeps, once the group needs an earlier one.
    earliest: Option<u64>,
    window: look_ahead::Window,
}

/// The replay of a parked event.
struct Replay {
    key: Key,
    stage: ReplayStage,
}

enum ReplayStage {
    Unread,
    /// Its handler was unavailable, so it waits until this time by the clock.
    Waiting(u64),
    Read(Events),
    Delivered,
    Settled(Replayed),
}

impl Dispatcher {
    /// Creates the dispatcher of a new host. `state` has to include every report of earlier hosts.
    pub(super) fn new(state: Arc<ConsumerGroup>, limits: &Limits) -> Self {
        let workers = state.shares.workers.iter();
        let mut dispatcher = Self {
            now_ms: 0,
            log_ms: 0,
            end_offset: state.floor,
            level: RELEASE_0_5,
            loss: v1::GroupLoss::default(),
            keys_max: limits.group_keys_max as usize,
            keys_hard_max: limits.group_keys_hard_max(),
            read_to: state.floor,
            lanes: HashMap::new(),
            seats: workers
                .map(|(name, worker)| (name.clone(), Seat::of(worker)))
                .collect(),
            links: 0,
            dirty: Vec::new(),
            ahead: BTreeSet::new(),
            due: BTreeSet::new(),
            hungry: BTreeSet::new(),
            replays: BTreeMap::new(),
            earliest: None,
            window: look_ahead::Window::default(),
            state,
        };
        dispatcher.take_over_keys();
        dispatcher
    }

    /// Returns the replicated state, as last observed.
    pub(super) fn state(&self) -> &Arc<ConsumerGroup> {
        &self.state
    }

    /// Takes in the newest state of the same incarnation, the log's end, level and time, and the
    /// clock's time.
    pub(super) fn observe(
        &mut self,
        state: &Arc<ConsumerGroup>,
        end_offset: u64,
        level: u32,
        log_ms: u64,
        now_ms: u64,
    ) {
        (self.log_ms, self.end_offset, self.level) = (log_ms, end_offset, level);
        let is_set_back = now_ms < std::mem::replace(&mut self.now_ms, now_ms);
        for Replay { stage, .. } in self.replays.values_mut() {
            if matches!(*stage, ReplayStage::Waiting(at_ms) if at_ms <= now_ms || is_set_back) {
                *stage = ReplayStage::Unread;
            }
        }
        if is_set_back {
            // The clock was set back, so every wait is measured anew.
            self.seats
                .values_mut()
                .for_each(|seat| seat.rests_until_ms = 0);
            self.review_all();
        }
        if !Arc::ptr_eq(state, &self.state) {
            let before = std::mem::replace(&mut self.state, state.clone());
            self.read_to = self.read_to.max(state.floor);
            if before.version != state.version {
                // An operator may have acknowledged it.
                self.loss = v1::GroupLoss::default();
            }
            if before.version != state.version || before.gap != state.gap {
                self.take_over_keys();
            } else if !Arc::ptr_eq(&before.shares, &state.shares) {
                self.review_all();
            }
        }
        while self.due.first().is_some_and(|(at_ms, _)| *at_ms <= now_ms) {
            if let Some((_, key)) = self.due.pop_first() {
                self.review(&key);
            }
        }
    }

    /// Takes in the loss that was measured on `group`, for the workers to hear of.
    pub(super) fn note_loss(&mut self, group: &ConsumerGroup, loss: v1::GroupLoss) {
        if group.version == self.state.version && std::mem::replace(&mut self.loss, loss) != loss {
            self.seats.values().for_each(Seat::wake);
        }
    }

    /// Returns the log time at which a key or a worker next ends its wait.
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        let resting = self.seats.values().map(|seat| seat.rests_until_ms);
        let keys = self.due.first().map(|(at_ms, _)| *at_ms);
        resting
            .filter(|at_ms| *at_ms > self.now_ms)
            .chain(keys)
            .min()
    }

    /// Gives every listed key a lane, and looks at everything again: an operator, or an earlier
    /// host, may have changed any of it.
    fn take_over_keys(&mut self) {
        for (key, _) in self.state.clone().keys(None) {
            self.touch(key);
        }
        self.admit_replays();
        self.review_all();
    }

    /// Returns the lane of `key`, which is created if need be, and has the next ride look at it.
    fn touch(&mut self, key: &Key) -> &mut Lane {
        let lane = self.lanes.entry(key.clone());
        let lane = lane.or_insert_with(|| match self.state.key(key) {
            Some(listed) => Lane::behind(key, listed.next_offset, self.read_to),
            None => Lane::new(key),
        });
        if !std::mem::replace(&mut lane.is_dirty, true) {
            self.dirty.push(key.clone());
        }
        lane
    }

    fn review_all(&mut self) {
        self.seats.values_mut().for_each(|seat| seat.ready.clear());
        self.lanes
            .values_mut()
            .for_each(|lane| lane.is_ready = false);
        // Lanes are served in the order of their events, whatever the order of the table.
        let lanes = self.lanes.iter();
        let mut keys: Vec<_> = lanes
            .map(|(key, lane)| (lane.position(self.read_to), key.clone()))
            .collect();
        keys.sort_unstable();
        keys.iter().for_each(|(_, key)| self.review(key));
    }

    /// Puts a lane where it belongs now: into its owner's queue, among the waiting, or among the
    /// hungry. Entries of these lists are checked again when they are taken, so none is removed.
    fn review(&mut self, key: &Key) {
        let Some(lane) = self.lanes.get_mut(key) else {
            return;
        };
        let listed = self.state.key(key);
        let next_offset = listed.map_or(self.state.floor, |listed| listed.next_offset);
        self.window.bytes -= lane.skip_to(next_offset, self.read_to);

        let is_held = listed.is_some_and(|listed| listed.held);
        let retry_at_ms = match listed.filter(|it| it.next_offset == lane.position(self.read_to)) {
            Some(listed) => lane.retry_at_ms(listed, self.log_ms, self.now_ms),
            None => 0,
        };
        let waits = retry_at_ms > self.now_ms;
        if waits && !is_held {
            self.due.insert((retry_at_ms, key.clone()));
        }
        lane.is_blocked = is_held || waits || lane.failure.is_some();

        let share = &self.state.shares.list[lane.share];
        let seat = share
            .owner
            .as_ref()
            .and_then(|owner| self.seats.get_mut(owner));
        let Some(seat) = seat.filter(|seat| seat.is_working() && self.state.paused.is_none())
        else {
            return;
        };
        if let Some(offset) = lane.lacks() {
            self.hungry.insert((offset, key.clone()));
        }
        let has_replay = || {
            self.replays
                .values()
                .any(|it| it.key == *key && matches!(it.stage, ReplayStage::Read(_)))
        };
        let has_work = lane.has_next() || !is_held && has_replay();
        let is_moving = share.draining || self.state.shares.retained.contains_key(key);
        if has_work && lane.hand.is_none() && !lane.is_ready && !is_moving {
            lane.is_ready = true;
            seat.ready.push_back(key.clone());
            seat.wake();
        }
    }

    /// Drops the replays that have ended, and admits further ones.
    fn admit_replays(&mut self) {
        let state = &self.state;
        let can_run = |key: &Key| !state.key(key).is_some_and(|listed| listed.held);
        self.replays.retain(|offset, replay| {
            let is_begun = matches!(
                replay.stage,
                ReplayStage::Delivered | ReplayStage::Settled(_)
            );
            is_begun
                || can_run(&replay.key) && state.parked_at(*offset).is_some_and(|it| it.replaying)
        });
        for (offset, parked) in state
            .parked_from(0)
            .filter(|(_, it)| it.replaying && can_run(&it.key))
        {
            if self.replays.len() >= limits::GROUP_REPLAYS_MAX {
                break;
            }
            let unread = || Replay {
                key: parked.key.clone(),
                stage: ReplayStage::Unread,
            };
            self.replays.entry(offset).or_insert_with(unread);
        }
    }
}
