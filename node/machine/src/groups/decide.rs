//! The decisions about groups: applying their commands.

use std::sync::Arc;

use thiserror::Error;

use super::tables::{ListedKeys, ParkedEvents};
use super::{
    ConsumerGroup, Control, Failure, Gap, GroupChange, GroupCommand, Groups, Key, KeyProgress,
    KeyState, OnExhausted, Parked, Policy, Replayed, Selection, Settle, Worker,
};
use crate::level::LEVEL_GROUP_CONTROLS;
use crate::{Limits, LogId};

/// The reason why a command did not change its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[repr(u8)]
pub enum GroupRefusal {
    #[error("there is no such group")]
    Unknown = 1,
    #[error("the group exists with another policy")]
    Exists = 2,
    #[error("the partition has reached its limit of groups")]
    GroupsFull = 3,
    #[error("a group's filter and ordering cannot be changed")]
    Fixed = 4,
    #[error("the offset is beyond the end of the log")]
    BeyondEnd = 5,
    #[error("the group has reached its limit of unfinished keys")]
    KeysFull = 6,
    /// The progress commit was made in another term, or before an operator's change.
    #[error("the progress commit is outdated")]
    Outdated = 7,
}

/// The circumstances of one command, and what the digest will cover of its consequences.
pub(crate) struct Decision<'a> {
    pub(crate) log_id: LogId,
    /// The epoch or fence that the entry issues.
    pub(crate) token: u64,
    pub(crate) level: u32,
    pub(crate) time_ms: u64,
    pub(crate) end_offset: u64,
    pub(crate) limits: &'a Limits,
    /// The new state of everything that has changed, in the encoding of snapshots.
    pub(crate) changed: Vec<u8>,
}

impl Groups {
    /// Applies a command. Returns the number of groups, keys or parked events that it changed.
    pub(crate) fn apply(
        &mut self,
        command: GroupCommand,
        decision: &mut Decision<'_>,
    ) -> Result<u64, GroupRefusal> {
        let name = command.group.as_str();
        let changed = match command.change {
            GroupChange::Create { policy, start } => self.create(name, policy, start, decision)?,
            GroupChange::Delete => self.by_name.remove(name).is_some().into(),
            GroupChange::Update(policy) => self.group_mut(name)?.update(policy, decision)?,
            GroupChange::Control { request, control } => {
                self.group_mut(name)?.control(request, control, decision)?
            }
            GroupChange::Settle(settle) => self.group_mut(name)?.settle(settle, decision)?,
        };
        if let Some(group) = self.by_name.get(name) {
            group.put_progress(&mut decision.changed);
        }
        Ok(changed)
    }

    /// Pauses every group, and removes all workers. An earlier reason for a pause is kept too.
    pub(crate) fn suspend(&mut self, reason: &str, decision: &mut Decision<'_>) {
        for name in Vec::from_iter(self.by_name.keys().cloned()) {
            let group = Arc::make_mut(&mut self.by_name[&name]);
            group.paused = Some(match &group.paused {
                None => reason.into(),
                Some(earlier) => format!("{reason}; before that: {earlier}").into(),
            });
            group.shards = Arc::default();
            Arc::make_mut(&mut group.shards).raise_fences(decision.token);
            group.raise_version(decision);
            group.put_progress(&mut decision.changed);
        }
    }

    /// Replaces the failure reasons of those keys of `hunt` whose player `is_erased`. The hunt's own
    /// key has an empty player.
    pub(crate) fn erase_reasons(&mut self, hunt: &str, is_erased: impl Fn(&str) -> bool) {
        let hunt_key = Key::new(hunt, "");
        let is_erased =
            |key: &Key| matches!(key.ids(), (id, player) if id == hunt && is_erased(player));
        let mut concerned = Vec::new();
        for (name, group) in &self.by_name {
            let keys = Vec::from_iter(group.keys.with_reason_in(&hunt_key).filter(is_erased));
            let parked = group.parked.of_hunt(&hunt_key);
            let parked = parked.filter(|(_, it)| is_erased(&it.key));
            let offsets = Vec::from_iter(parked.map(|(offset, _)| offset));
            if !keys.is_empty() || !offsets.is_empty() {
                concerned.push((Arc::clone(name), keys, offsets));
            }
        }
        let reason: Arc<str> = "erased".into();
        for (name, keys, offsets) in concerned {
            let group = Arc::make_mut(&mut self.by_name[&name]);
            for key in keys {
                group.list(key, |state| state.reason = Some(Arc::clone(&reason)));
            }
            for offset in offsets {
                (group.parked).change(offset, |parked| parked.reason = Arc::clone(&reason));
            }
        }
    }

    pub(super) fn group_mut(&mut self, name: &str) -> Result<&mut ConsumerGroup, GroupRefusal> {
        let group = self.by_name.get_mut(name).ok_or(GroupRefusal::Unknown)?;
        Ok(Arc::make_mut(group))
    }

    fn create(
        &mut self,
        name: &str,
        policy: Policy,
        start: Option<u64>,
        decision: &mut Decision<'_>,
    ) -> Result<u64, GroupRefusal> {
        match self.by_name.get(name) {
            Some(group) if *group.policy == policy => return Ok(0),
            Some(_) => return Err(GroupRefusal::Exists),
            None if self.by_name.len() >= decision.limits.groups_max as usize => {
                return Err(GroupRefusal::GroupsFull);
            }
            None => {}
        }
        policy.put(&mut decision.changed);
        let group = ConsumerGroup {
            name: name.into(),
            policy: Arc::new(policy),
            incarnation: decision.log_id.index,
            version: decision.log_id.index,
            paused: None,
            floor: decision.offset_or_end(start)?,
            gap: None,
            earlier_gap_offsets: 0,
            rejected_effects: 0,
            shards: Arc::default(),
            keys: ListedKeys::default(),
            parked: ParkedEvents::default(),
            last_request: 0,
        };
        self.by_name.insert(name.into(), Arc::new(group));
        Ok(1)
    }
}

impl Decision<'_> {
    fn offset_or_end(&self, offset: Option<u64>) -> Result<u64, GroupRefusal> {
        match offset.unwrap_or(self.end_offset) {
            offset if offset <= self.end_offset => Ok(offset),
            _ => Err(GroupRefusal::BeyondEnd),
        }
    }
}

impl KeyState {
    /// Settles the events below `offset`. Attempts belong to one event, so they are forgotten.
    pub(super) fn advance(&mut self, offset: u64) {
        if offset > self.next_offset {
            (self.next_offset, self.attempts, self.retry_at_ms) = (offset, 0, 0);
            self.reason.take_if(|_| !self.held);
        }
    }

    fn release(&mut self) {
        *self = Self {
            next_offset: self.next_offset,
            ..Self::default()
        };
    }
}

impl ConsumerGroup {
    /// Changes a key's state, and lists the key if it is not listed yet.
    pub(super) fn list<T>(&mut self, key: Key, change: impl FnOnce(&mut KeyState) -> T) -> T {
        self.keys.change(key, self.floor, change)
    }

    fn raise_version(&mut self, decision: &Decision<'_>) {
        self.version = decision.log_id.index.max(self.version.saturating_add(1));
    }

    fn update(&mut self, policy: Policy, decision: &mut Decision<'_>) -> Result<u64, GroupRefusal> {
        if (&policy.filter, policy.order) != (&self.policy.filter, self.policy.order) {
            return Err(GroupRefusal::Fixed);
        }
        if policy == *self.policy {
            return Ok(0);
        }
        policy.put(&mut decision.changed);
        self.policy = Arc::new(policy);
        self.raise_version(decision);
        Ok(1)
    }

    fn control(
        &mut self,
        request: u64,
        control: Control,
        decision: &mut Decision<'_>,
    ) -> Result<u64, GroupRefusal> {
        if request != 0 && request == self.last_request {
            return Ok(0);
        }
        let changed = match control {
            Control::Pause(reason) => self.paused.replace(reason.into()).is_none().into(),
            Control::Resume => self.paused.take().is_some().into(),
            Control::Reset(offset) => {
                *self = self.rewound(decision.offset_or_end(offset)?);
                self.incarnation = decision.log_id.index;
                Arc::make_mut(&mut self.shards).raise_fences(decision.token);
                self.shards.put(&mut decision.changed);
                1
            }
            Control::Hold(key, reason) => self.change_key(key, decision, |state| {
                (state.held, state.reason) = (true, Some(reason.into()));
            })?,
            Control::Release(key) if !self.keys.contains_key(&key) => 0,
            Control::Release(key) => self.change_key(key, decision, KeyState::release)?,
            Control::Skip(key, offset) if offset < self.next_offset(&key) => 0,
            Control::Skip(key, offset) => {
                let next_offset = decision.offset_or_end(Some(offset.saturating_add(1)))?;
                self.change_key(key, decision, |state| {
                    state.advance(next_offset);
                    state.release();
                })?
            }
            Control::Replay(selection) => {
                let offsets = self.select(&selection, |parked| !parked.replaying);
                for offset in &offsets {
                    self.parked
                        .change(*offset, |parked| parked.replaying = true);
                    planted!(replay_moves_floor(&mut self.floor, *offset));
                }
                offsets.len() as u64
            }
            Control::Discard(selection) => {
                let offsets = self.select(&selection, |_| true);
                for offset in &offsets {
                    self.parked.remove(*offset);
                }
                offsets.len() as u64
            }
            Control::ReleaseHeld(selection) => self.release_held(&selection, decision),
            Control::AcknowledgeLoss(earliest) => {
                self.pass_gap(decision.offset_or_end(Some(earliest))?, decision);
                let before = self.parked.len();
                self.parked.remove_range(..earliest);
                let lost = self.lost_offsets() + (before - self.parked.len()) as u64;
                (self.gap, self.earlier_gap_offsets) = (None, 0);
                lost
            }
        };
        self.last_request = request;
        self.raise_version(decision);
        Ok(changed)
    }

    /// Changes a key for an operator. The key stays listed: only a progress commit, which knows the
    /// key's events, may leave a key to the floor.
    fn change_key(
        &mut self,
        key: Key,
        decision: &mut Decision<'_>,
        change: impl FnOnce(&mut KeyState),
    ) -> Result<u64, GroupRefusal> {
        let is_full = self.keys.len() >= decision.limits.group_keys_max as usize;
        if is_full && !self.keys.contains_key(&key) {
            return Err(GroupRefusal::KeysFull);
        }
        Ok(self.list(key, |state| {
            let before = state.clone();
            change(state);
            state.put(&mut decision.changed);
            (*state != before).into()
        }))
    }

    fn release_held(&mut self, selection: &Selection, decision: &mut Decision<'_>) -> u64 {
        let held = self.keys(None).filter(|(key, state)| {
            let reason = state.reason.as_deref().unwrap_or_default();
            state.held && selection.matches(state.next_offset, key, reason)
        });
        let keys = Vec::from_iter(held.take(selection.count_max()).map(|(key, _)| key.clone()));
        for key in &keys {
            self.list(key.clone(), KeyState::release);
            key.put(&mut decision.changed);
        }
        keys.len() as u64
    }

    fn select(&self, selection: &Selection, is_wanted: impl Fn(&Parked) -> bool) -> Vec<u64> {
        self.parked_from(0)
            .filter(|(offset, it)| is_wanted(it) && selection.matches(*offset, &it.key, &it.reason))
            .map(|(offset, _)| offset)
            .take(selection.count_max())
            .collect()
    }

    fn settle(&mut self, settle: Settle, decision: &mut Decision<'_>) -> Result<u64, GroupRefusal> {
        if (settle.term, settle.version) != (decision.log_id.term, self.version) {
            return Err(GroupRefusal::Outdated);
        }
        let floor = decision.offset_or_end(Some(settle.floor))?.max(self.floor);

        // Progress comes first, so that a shard's next owner goes on where the last one stopped.
        let (changed, moves_shards) = (settle.keys.len() as u64, settle.moves_shards());
        for progress in settle.keys {
            self.settle_key(progress, floor, decision);
        }
        self.floor = floor;
        for replayed in settle.replayed {
            self.end_replay(replayed, decision);
        }
        if let Some(earliest) = settle.earliest {
            self.pass_gap(earliest.min(decision.end_offset), decision);
        }

        // Ownership.
        if moves_shards {
            let (epoch, lease_ms) = (decision.token, self.policy.lease_ms);
            let shards = Arc::make_mut(&mut self.shards);
            settle
                .drained
                .iter()
                .for_each(|shard| shards.free_shard(*shard));
            settle
                .left
                .iter()
                .for_each(|name| shards.remove_worker(name));
            for (name, nonce) in settle.joined {
                shards.add_worker(
                    &name,
                    Worker {
                        nonce,
                        epoch,
                        lease_ms,
                    },
                );
            }
            if let Some(stopping) = settle.stopping {
                shards.stop_worker(stopping);
            }
            shards.rebalance(epoch);
            shards.put(&mut decision.changed);
            shards.put_stopping(&mut decision.changed);
        }
        Ok(changed)
    }

    pub(super) fn settle_key(
        &mut self,
        progress: KeyProgress,
        floor: u64,
        decision: &mut Decision<'_>,
    ) {
        let KeyProgress {
            key,
            next_offset,
            failure,
        } = progress;
        let mut state = self.key(&key).cloned().unwrap_or(KeyState {
            next_offset: self.floor,
            ..KeyState::default()
        });
        state.advance(next_offset.min(decision.end_offset));
        let is_next = state.next_offset == next_offset && next_offset < decision.end_offset;
        match failure.filter(|_| is_next) {
            Some(failure) if failure.attempt == state.attempts.saturating_add(1) => {
                self.count_failure(&key, &mut state, failure, decision);
            }
            Some(failure) if failure.attempt == Failure::UNCOUNTED && !state.held => {
                state.retry_at_ms = decision
                    .time_ms
                    .saturating_add(failure.delay_ms.unwrap_or(0));
                state.reason = Some(failure.reason.into());
            }
            _ => {}
        }
        key.put(&mut decision.changed);
        state.put(&mut decision.changed);
        if state.next_offset == floor && !state.is_troubled() {
            self.keys.remove(&key);
        } else {
            self.keys.insert(key, state);
        }
    }

    /// Schedules the event's next attempt. After the last one, parks the event or holds its key.
    fn count_failure(
        &mut self,
        key: &Key,
        state: &mut KeyState,
        failure: Failure,
        decision: &Decision<'_>,
    ) {
        let policy = &self.policy;
        let (offset, attempts) = (state.next_offset, failure.attempt);
        let is_last = policy.max_deliveries != 0 && attempts >= policy.max_deliveries;
        let parks = failure.park || is_last && policy.on_exhausted == OnExhausted::ParkEvent;
        if parks && self.parked.len() < decision.limits.group_parked_max as usize {
            let parked = Parked {
                key: key.clone(),
                attempts,
                parked_at_ms: decision.time_ms,
                reason: failure.reason.into(),
                replaying: false,
            };
            self.parked.insert(offset, parked);
            return state.advance(offset + 1);
        }
        state.attempts = attempts;
        state.held |= parks || is_last;
        state.reason = Some(match parks {
            true => format!("PARKED_FULL: {}", failure.reason).into(),
            false => failure.reason.into(),
        });
        if !state.held {
            let backoff = || policy.backoff.delay_ms(&self.name, offset, attempts);
            let mut now_ms = decision.time_ms;
            planted!(backoff_by_own_clock(&mut now_ms));
            state.retry_at_ms = now_ms.saturating_add(failure.delay_ms.unwrap_or_else(backoff));
        }
    }

    pub(super) fn end_replay(&mut self, replayed: Replayed, decision: &mut Decision<'_>) {
        let parked = self.parked.get(&replayed.offset);
        let Some(parked) = parked.filter(|parked| parked.replaying) else {
            return;
        };
        match replayed.failure {
            None => drop(self.parked.remove(replayed.offset)),
            Some(failure) if failure.attempt == parked.attempts.saturating_add(1) => {
                self.parked.change(replayed.offset, |parked| {
                    parked.attempts = failure.attempt;
                    parked.parked_at_ms = decision.time_ms;
                    parked.reason = failure.reason.into();
                    parked.replaying = false;
                    parked.put(&mut decision.changed);
                });
            }
            Some(_) => {}
        }
    }

    /// Moves every key to `earliest` at least, and records the offsets that this leaves out.
    fn pass_gap(&mut self, earliest: u64, decision: &Decision<'_>) {
        let from_offset = self.lowest_offset();
        if from_offset >= earliest {
            return;
        }
        let behind = self
            .keys(None)
            .filter(|(_, state)| state.next_offset < earliest);
        for key in behind.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.list(key, |state| state.advance(earliest));
        }
        self.floor = self.floor.max(earliest);
        // A gap that adjoins the last one extends it.
        let adjoined = self.gap.filter(|gap| gap.to_offset >= from_offset);
        if adjoined.is_none() && decision.level >= LEVEL_GROUP_CONTROLS {
            self.earlier_gap_offsets = self.lost_offsets();
        }
        self.gap = Some(Gap {
            from_offset: adjoined.map_or(from_offset, |gap| gap.from_offset),
            to_offset: earliest,
            noticed_at_ms: decision.time_ms,
        });
    }
}
