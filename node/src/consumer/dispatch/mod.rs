//! The coordinator's decisions: which events to read, which worker gets them, and which progress to
//! commit.
//!
//! A dispatcher does no IO and reads no clock. It keeps a [`KeyQueue`] for each key with unsettled
//! events, and a [`WorkerState`] for each worker. Fences, attempts, retry times and holds are
//! looked up in the replicated state whenever they are needed, so there is no copy that could
//! differ.
//!
//! The replicated progress is an ack floor with exceptions. A key is *listed* if the state has an
//! entry for it, because it is behind the floor, ahead of it, failing or held. Every other key is
//! settled up to the floor.
//!
//! An event takes these steps:
//!
//! 1. `look_ahead` reads it from the log into its key's queue (`key_queue`).
//! 2. [`Dispatcher::reschedule`] puts the key on the ready list of its owner (`workers`).
//! 3. `deliveries` sends it within the worker's credit. A key has one delivery in flight at most.
//! 4. The worker settles it. A failed event is queued again; `unavailable` handles backoff.
//! 5. `progress` commits the new floor and its exceptions, and confirms the settlement.

mod deliveries;
mod key_queue;
mod look_ahead;
mod progress;
#[cfg(test)]
mod tests;
mod unavailable;
mod workers;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use huntlog_machine::Limits;
use huntlog_machine::groups::{ConsumerGroup, Key, Replayed};
use huntlog_proto::encoded::Events;
use huntlog_proto::v1;

use key_queue::KeyQueue;
pub(crate) use workers::StreamHandle;
use workers::WorkerState;

/// The coordinator's memory of one group.
pub(super) struct Dispatcher {
    /// The replicated state, as last observed.
    state: Arc<ConsumerGroup>,
    /// The time by this node's clock, as last observed.
    now_ms: u64,
    /// The log's time, as last observed. It is ahead after a clock was set back.
    log_ms: u64,
    /// The end of the log, as last observed.
    end_offset: u64,
    /// The offset after the last erasure, as last observed.
    erased_end: u64,
    /// The group's loss, as last measured. It includes what the state does not have yet.
    loss: v1::GroupLoss,
    /// Whether the node has room for further failing keys, as last observed.
    has_room: bool,
    keys_max: usize,
    /// The most queues there can be, with the keys that workers bring to a new coordinator.
    keys_hard_max: usize,
    /// Every matching event below this offset is settled, or belongs to a queue.
    read_to: u64,
    /// The queues are boxed, since a growing table has three slots for each.
    queues: HashMap<Key, Box<KeyQueue>>,
    workers: BTreeMap<Arc<str>, WorkerState>,
    /// The number of streams so far, which is also the number of the newest.
    streams_opened: u64,
    /// The queues that the next commit has to look at.
    dirty: Vec<Key>,
    /// The queues that wait for the reader to pass them. They are looked at again when it moves.
    ahead: BTreeSet<Key>,
    /// The queues that wait for a retry, by its time.
    due: BTreeSet<(u64, Key)>,
    /// The queues that want dropped events read again, by the first offset that they lack.
    rereads: BTreeSet<(u64, Key)>,
    replays: BTreeMap<u64, Replay>,
    /// The earliest offset that any node keeps, once the group needs an earlier one.
    earliest: Option<u64>,
    window: look_ahead::Window,
}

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
    /// Creates the dispatcher of a new coordinator. `state` has to include every commit of earlier
    /// coordinators.
    pub(super) fn new(state: Arc<ConsumerGroup>, limits: &Limits) -> Self {
        let workers = state.shards.workers.iter();
        let mut dispatcher = Self {
            now_ms: 0,
            log_ms: 0,
            end_offset: state.floor,
            erased_end: 0,
            loss: v1::GroupLoss::default(),
            has_room: true,
            keys_max: limits.group_keys_max as usize,
            keys_hard_max: limits.group_keys_hard_max(),
            read_to: state.floor,
            queues: HashMap::new(),
            workers: workers
                .map(|(name, worker)| (name.clone(), WorkerState::of(worker)))
                .collect(),
            streams_opened: 0,
            dirty: Vec::new(),
            ahead: BTreeSet::new(),
            due: BTreeSet::new(),
            rereads: BTreeSet::new(),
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

    /// Takes in the newest state of the same incarnation, the log's end and time, and the
    /// clock's time.
    pub(super) fn observe(
        &mut self,
        state: &Arc<ConsumerGroup>,
        end_offset: u64,
        log_ms: u64,
        now_ms: u64,
    ) {
        (self.log_ms, self.end_offset) = (log_ms, end_offset);
        let is_set_back = now_ms < std::mem::replace(&mut self.now_ms, now_ms);
        for Replay { stage, .. } in self.replays.values_mut() {
            if matches!(*stage, ReplayStage::Waiting(at_ms) if at_ms <= now_ms || is_set_back) {
                *stage = ReplayStage::Unread;
            }
        }
        if is_set_back {
            // The clock was set back, so every wait is measured anew.
            self.workers
                .values_mut()
                .for_each(|worker| worker.backoff_until_ms = 0);
            self.reschedule_all();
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
            } else if !Arc::ptr_eq(&before.shards, &state.shards) {
                self.reschedule_all();
            }
        }
        while self.due.first().is_some_and(|(at_ms, _)| *at_ms <= now_ms) {
            if let Some((_, key)) = self.due.pop_first() {
                self.reschedule(&key);
            }
        }
    }

    /// Stops or resumes reading and delivering new events, each of which can add a failing key to the state.
    pub(super) fn observe_room(&mut self, has_room: bool) {
        let had_room = std::mem::replace(&mut self.has_room, has_room);
        if has_room && !had_room {
            self.reschedule_all();
        }
    }

    /// Takes in the loss that was measured on `group`, for the workers to hear of.
    pub(super) fn note_loss(&mut self, group: &ConsumerGroup, loss: v1::GroupLoss) {
        if group.version == self.state.version && std::mem::replace(&mut self.loss, loss) != loss {
            self.workers.values().for_each(WorkerState::wake);
        }
    }

    /// Returns the log time at which a key or a worker next ends its wait.
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        let backoffs = self.workers.values().map(|worker| worker.backoff_until_ms);
        let keys = self.due.first().map(|(at_ms, _)| *at_ms);
        backoffs
            .filter(|at_ms| *at_ms > self.now_ms)
            .chain(keys)
            .min()
    }

    /// Gives every listed key a queue, and looks at everything again: an operator, or an earlier
    /// coordinator, may have changed any of it.
    fn take_over_keys(&mut self) {
        for (key, _) in self.state.clone().keys(None) {
            self.mark_dirty(key);
        }
        self.admit_replays();
        self.reschedule_all();
    }

    /// Returns the queue of `key`, which is created if need be, and has the next commit look at it.
    fn mark_dirty(&mut self, key: &Key) -> &mut KeyQueue {
        let queue = self.queues.entry(key.clone());
        let queue = queue.or_insert_with(|| match self.state.key(key) {
            Some(listed) => Box::new(KeyQueue::behind(key, listed.next_offset, self.read_to)),
            None => Box::new(KeyQueue::new(key)),
        });
        if !std::mem::replace(&mut queue.is_dirty, true) {
            self.dirty.push(key.clone());
        }
        queue
    }

    fn reschedule_all(&mut self) {
        self.workers
            .values_mut()
            .for_each(|worker| worker.ready.clear());
        self.queues
            .values_mut()
            .for_each(|queue| queue.is_ready = false);
        // Queues are served in the order of their events, whatever the order of the table.
        let queues = self.queues.iter();
        let mut keys: Vec<_> = queues
            .map(|(key, queue)| (queue.position(self.read_to), key.clone()))
            .collect();
        keys.sort_unstable();
        keys.iter().for_each(|(_, key)| self.reschedule(key));
    }

    /// Adds a key to the lists that apply to it now: its owner's ready list, `due`, or `rereads`.
    /// Entries are checked again when they are taken from a list, so none has to be removed.
    fn reschedule(&mut self, key: &Key) {
        let Some(queue) = self.queues.get_mut(key) else {
            return;
        };
        let listed = self.state.key(key);
        let next_offset = listed.map_or(self.state.floor, |listed| listed.next_offset);
        self.window.bytes -= queue.skip_to(next_offset, self.read_to);

        let is_held = listed.is_some_and(|listed| listed.held);
        let retry_at_ms = match listed.filter(|it| it.next_offset == queue.position(self.read_to)) {
            Some(listed) => queue.retry_at_ms(listed, self.log_ms, self.now_ms),
            None => 0,
        };
        let waits = retry_at_ms > self.now_ms;
        if waits && !is_held {
            self.due.insert((retry_at_ms, key.clone()));
        }
        queue.is_blocked = is_held || waits || queue.failure.is_some();

        let shard = &self.state.shards.list[queue.shard];
        let worker = shard
            .owner
            .as_ref()
            .and_then(|owner| self.workers.get_mut(owner));
        let Some(worker) =
            worker.filter(|worker| worker.is_working() && self.state.paused.is_none())
        else {
            return;
        };
        if let Some(offset) = queue.reread_from() {
            self.rereads.insert((offset, key.clone()));
        }
        let has_replay = || {
            self.replays
                .values()
                .any(|it| it.key == *key && matches!(it.stage, ReplayStage::Read(_)))
        };
        let has_work = queue.has_next() || !is_held && has_replay();
        let is_moving = shard.draining || self.state.shards.retained.contains_key(key);
        if has_work && queue.in_flight.is_none() && !queue.is_ready && !is_moving {
            queue.is_ready = true;
            worker.ready.push_back(key.clone());
            worker.wake();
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
            if self.replays.len() >= threshold!(GROUP_REPLAYS_MAX) {
                crossed!(GROUP_REPLAYS_MAX if !self.replays.contains_key(&offset));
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
