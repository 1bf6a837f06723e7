//! Progress commits: the coordinator's `Settle` commands, piggybacked on other log entries.
//!
//! One commit is in flight at a time, and later changes merge into the next. A delivery that starts
//! and ends between two commits is never written: only the floor moves.

use std::cmp::Reverse;
use std::sync::Arc;

use huntlog_machine::groups::{Failure, Key, KeyProgress, Settle, Stopping};
use huntlog_machine::limits::SHARDS;

use super::workers::{Stage, WorkerState};
use super::{Dispatcher, ReplayStage};

/// A commit in flight, with what follows from it once it is in the log.
pub(in crate::consumer) struct ProgressCommit {
    pub(in crate::consumer) settle: Settle,
    /// Whether the commit changes anything that a worker waits for.
    pub(in crate::consumer) is_needed: bool,
    /// Whether the commit should not wait for an entry.
    pub(in crate::consumer) is_urgent: bool,
    /// The queues that were looked at, each with the failure that it had.
    queues: Vec<(Key, Option<(u64, u32)>)>,
    /// `None` if queues were left out for lack of room, so that the commit confirms nothing.
    workers: Option<Vec<WorkerSnapshot>>,
}

/// A worker at the start of a commit: its name, its stage, and its stream's number and settlements.
type WorkerSnapshot = (Arc<str>, Stage, Option<(u64, u64)>);

impl Dispatcher {
    /// Whether a commit would have anything to look at, other than the floor.
    pub(in crate::consumer) fn has_progress(&self) -> bool {
        let workers = || self.workers.values();
        !self.dirty.is_empty()
            || self.earliest.is_some()
            || self.next_stopping().is_some()
            || workers().any(|worker| worker.stage != Stage::Member)
            || workers()
                .filter_map(|worker| worker.stream.as_ref())
                .any(|it| it.confirmed < it.received)
            || self
                .replays
                .values()
                .any(|it| matches!(it.stage, ReplayStage::Settled(_)))
    }

    /// Makes the next commit. [`Self::end_commit`] has to follow before the next call.
    pub(in crate::consumer) fn begin_commit(&mut self, term: u64) -> ProgressCommit {
        let floor = self.read_to;
        let mut settle = Settle {
            term,
            version: self.state.version,
            floor,
            ..Settle::default()
        };
        let (mut queues, mut optional, mut is_settled) = (Vec::new(), Vec::new(), false);

        // The floor must not pass a key that is not listed, so such keys always go along.
        for key in std::mem::take(&mut self.dirty) {
            let Some(queue) = self.queues.get_mut(&key) else {
                continue;
            };
            queue.is_dirty = false;
            let (next_offset, listed) = (queue.position(floor), self.state.key(&key));
            let attempts = listed
                .filter(|it| it.next_offset == next_offset)
                .map_or(0, |it| it.attempts);
            let failure = queue
                .failure
                .as_ref()
                .filter(|(offset, it)| queue.written_failure != Some((*offset, it.attempt)))
                .map(|(_, failure)| failure)
                .filter(|it| [attempts.saturating_add(1), Failure::UNCOUNTED].contains(&it.attempt))
                .cloned();
            let differs = match listed {
                Some(it) => {
                    next_offset > it.next_offset || it.next_offset == floor && !it.is_troubled()
                }
                None => {
                    next_offset != floor
                        && !(planted!(FloorPassesWaitingKey) && queue.in_flight.is_none())
                }
            };
            is_settled |= listed.is_none() && next_offset >= floor;
            if differs || failure.is_some() {
                let list = if listed.is_none() && next_offset < floor {
                    &mut settle.keys
                } else {
                    &mut optional
                };
                list.push(KeyProgress {
                    key: key.clone(),
                    next_offset,
                    failure,
                });
            }
            queues.push((
                key,
                queue
                    .failure
                    .as_ref()
                    .map(|(offset, failure)| (*offset, failure.attempt)),
            ));
        }
        let room = threshold!(PROGRESS_KEYS_MAX).saturating_sub(settle.keys.len());
        let is_whole = settle.keys.len() + optional.len() <= threshold!(PROGRESS_KEYS_MAX);
        crossed!(PROGRESS_KEYS_MAX if !is_whole);
        if settle.keys.len() > threshold!(PROGRESS_KEYS_MAX) {
            // Refused commits have left too many keys. The floor waits until all are listed.
            // A key at the old floor would not be listed, so the others go first.
            settle.keys.sort_by_key(|it| Reverse(it.next_offset));
            settle.keys.truncate(threshold!(PROGRESS_KEYS_MAX));
            settle.floor = self.state.floor;
        }
        settle.keys.extend(optional.into_iter().take(room));

        let mut commit = ProgressCommit {
            settle,
            is_needed: false,
            is_urgent: false,
            queues,
            workers: None,
        };
        if is_whole {
            self.add_workers(&mut commit);
        }
        let Settle {
            keys,
            replayed,
            earliest,
            ..
        } = &commit.settle;
        let moves_shards = commit.settle.moves_shards();
        commit.is_urgent |=
            moves_shards || commit.queues.len() >= threshold!(PROGRESS_KEYS_MAX) / 2;
        commit.is_needed = moves_shards
            || earliest.is_some()
            || !keys.is_empty()
            || !replayed.is_empty()
            || is_settled && floor > self.state.floor;
        commit
    }

    /// Adds the parts that are only true together with the progress of all keys.
    fn add_workers(&self, commit: &mut ProgressCommit) {
        let settle = &mut commit.settle;
        settle.earliest = self.earliest;
        for replay in self.replays.values() {
            if let ReplayStage::Settled(replayed) = &replay.stage
                && settle.replayed.len() < threshold!(GROUP_REPLAYS_MAX) * 4
            {
                settle.replayed.push(replayed.clone());
            }
        }
        settle.drained = self.drained_shards();
        settle.stopping = self.next_stopping();
        let mut workers = Vec::new();
        for (name, worker) in &self.workers {
            match worker.stage {
                Stage::Joining(_) => settle.joined.push((name.to_string(), worker.nonce)),
                Stage::Leaving { .. } => settle.left.push(name.to_string()),
                Stage::Member => {}
            }
            let stream = worker.stream.as_ref();
            commit.is_urgent |= stream.is_some_and(|it| {
                it.received - it.confirmed >= threshold!(UNCONFIRMED_MAX) as u64 / 2
            });
            workers.push((
                name.clone(),
                worker.stage,
                stream.map(|it| (it.number, it.received)),
            ));
        }
        commit.workers = Some(workers);
    }

    /// Returns a stopping worker that has keys to give up, with those that it still needs.
    fn next_stopping(&self) -> Option<Stopping> {
        let shards = &self.state.shards;
        let is_running = |key: &Key| {
            self.queues
                .get(key)
                .is_some_and(|queue| queue.in_flight.is_some())
        };
        let has_more = |name: &Arc<str>| {
            let mut retained = shards.retained.iter();
            !shards.stopping.contains(name)
                || retained.any(|(key, it)| it.worker == *name && !is_running(key))
        };
        let (name, _) = self.workers.iter().find(|(name, worker)| {
            worker.is_stopping
                && worker.is_proven()
                && shards.can_retain(name, worker.in_flight)
                && has_more(name)
        })?;
        let deliveries = self
            .queues
            .values()
            .filter_map(|queue| queue.in_flight.as_ref());
        let own = deliveries.filter(|delivery| delivery.worker == *name);
        let mut running = Vec::from_iter(own.map(|delivery| delivery.receipt.key.clone()));
        running.sort_unstable();
        Some(Stopping {
            worker: name.to_string(),
            running,
        })
    }

    /// Returns the draining shards of which the owner is known to have nothing in flight.
    pub(in crate::consumer) fn drained_shards(&self) -> Vec<u8> {
        let shards = &self.state.shards.list;
        if !shards.iter().any(|shard| shard.draining) {
            return Vec::new();
        }
        let mut is_busy = [false; SHARDS];
        self.queues
            .values()
            .for_each(|queue| is_busy[queue.shard] |= queue.in_flight.is_some());
        let is_proven =
            |owner: &Arc<str>| self.workers.get(owner).is_some_and(WorkerState::is_proven);
        let shards = (0..=u8::MAX).zip(shards).zip(is_busy);
        shards
            .filter(|((_, shard), is_busy)| {
                shard.draining && !is_busy && shard.owner.as_ref().is_some_and(is_proven)
            })
            .map(|((number, _), _)| number)
            .collect()
    }

    /// Ends a commit. If it `is_applied`, or was not needed, the state that was last observed has
    /// everything that it reported.
    pub(in crate::consumer) fn end_commit(&mut self, commit: ProgressCommit, is_applied: bool) {
        let Some(workers) = commit.workers.filter(|_| is_applied) else {
            // The state does not show an uncounted failure, so its queue has to remember it.
            for written in commit.settle.keys.iter().filter(|_| is_applied) {
                if let Some(failure) = &written.failure
                    && let Some(queue) = self.queues.get_mut(&written.key)
                {
                    queue.written_failure = Some((written.next_offset, failure.attempt));
                }
            }
            // Rescheduling drops what the state has now, so the next commit has room for the rest.
            for (key, _) in &commit.queues {
                self.mark_dirty(key);
                self.reschedule(key);
            }
            return;
        };

        // Workers learn what is in the log before they get what follows from it.
        let mut has_joined = false;
        for (name, stage, stream) in workers {
            let Some(worker) = self.workers.get_mut(&name) else {
                continue;
            };
            if let Some((now, (_, received))) = worker
                .stream
                .as_mut()
                .zip(stream)
                .filter(|(now, then)| now.number == then.0)
            {
                now.confirmed = now.confirmed.max(received);
            }
            worker.wake();
            match stage {
                _ if worker.stage != stage => {}
                Stage::Joining(_) => (worker.stage, has_joined) = (Stage::Member, true),
                Stage::Leaving { .. } => drop(self.workers.remove(&name)),
                Stage::Member => {}
            }
        }
        if has_joined {
            self.reschedule_all();
        }
        self.earliest
            .take_if(|earliest| Some(*earliest) == commit.settle.earliest);
        for replayed in &commit.settle.replayed {
            self.replays.remove(&replayed.offset);
        }
        // A failure can have held a key, whose replays would keep their places for ever.
        let is_held = |key: &Key| self.state.key(key).is_some_and(|listed| listed.held);
        if !commit.settle.replayed.is_empty() || self.replays.values().any(|it| is_held(&it.key)) {
            self.admit_replays();
        }
        for (key, failure) in commit.queues {
            self.end_queue_commit(key, failure);
        }
    }

    /// Lets a queue go on after its failure, or forgets it if the floor says all there is to say.
    fn end_queue_commit(&mut self, key: Key, reported: Option<(u64, u32)>) {
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        queue
            .failure
            .take_if(|(offset, failure)| Some((*offset, failure.attempt)) == reported);
        queue.written_failure = None;
        if reported.is_some() {
            // A wait without a further attempt cannot be told from the one before.
            queue.retry = Default::default();
            self.reschedule(&key);
        }
        let (queue, floor) = (&self.queues[&key], self.state.floor);
        let (position, listed) = (queue.position(self.read_to), self.state.key(&key));
        let has_replay = || self.replays.values().any(|replay| replay.key == key);
        match listed {
            _ if queue.is_dirty => {}
            None if queue.is_idle(floor) && !has_replay() => drop(self.queues.remove(&key)),
            // Apply has moved the key on, by parking an event.
            Some(listed) if position > listed.next_offset && !listed.held => {
                _ = self.mark_dirty(&key)
            }
            // After a change of coordinators, this can be a key whose event has failed.
            _ if position >= self.read_to && !listed.is_some_and(|it| it.held) => {
                self.ahead.insert(key);
            }
            _ => {}
        }
    }
}
