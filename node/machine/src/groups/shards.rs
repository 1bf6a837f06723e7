//! Workers, and the shards of the keys that they own.
//!
//! Apply assigns the shards itself, so there is no coordinator to fail. A shard without an
//! owner is granted at once. A shard that has to move is only marked as draining, and is granted
//! once the leader reports that its owner has nothing of it in flight (I18). A worker that
//! stops loses all its shards at once, and retains only the keys whose handlers still run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Key, Stopping};
use crate::codec::{DecodeError, Put, Reader};
use crate::limits::{RETAINED_KEYS_MAX, SHARDS};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Worker {
    /// The hash of the nonce that tells this process from others of the same name.
    pub nonce: u64,
    /// The token of the entry at which the worker joined.
    pub epoch: u64,
    /// The lease of the policy under which the worker joined. The worker counts on it, so a later
    /// policy does not shorten it.
    pub lease_ms: u32,
}

/// One of the 256 classes of a group's keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Shard {
    /// The owner's name; `None` only while the group has no worker that is not stopping.
    pub owner: Option<Arc<str>>,
    /// The fence of the shard's deliveries. It is the token of the entry that granted it, or more
    /// if one entry grants the shard twice. It never falls.
    pub fence: u64,
    /// Whether the shard is about to move, so that nothing more of it is delivered.
    pub draining: bool,
}

impl Shard {
    fn grant(&mut self, owner: Option<Arc<str>>, token: u64) {
        *self = Self {
            owner,
            fence: token.max(self.fence.saturating_add(1)),
            draining: false,
        };
    }
}

/// A key that a stopping worker still has, although its shard has moved on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retained {
    pub worker: Arc<str>,
    /// The fence of the worker's delivery.
    pub fence: u64,
}

/// The workers of a group, and the owner of each shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shards {
    pub workers: BTreeMap<Arc<str>, Worker>,
    /// The shards, by [`Key::shard`](super::Key::shard).
    pub list: Vec<Shard>,
    /// The workers that get no shards any more.
    pub stopping: BTreeSet<Arc<str>>,
    /// The keys that are not delivered to the owners of their shards yet.
    pub retained: BTreeMap<Key, Retained>,
}

impl Default for Shards {
    fn default() -> Self {
        Self {
            workers: BTreeMap::new(),
            list: vec![Shard::default(); SHARDS],
            stopping: BTreeSet::new(),
            retained: BTreeMap::new(),
        }
    }
}

impl Shards {
    #[must_use]
    pub fn owned_by(&self, worker: &str) -> usize {
        let owners = self.list.iter().filter_map(|shard| shard.owner.as_deref());
        owners.filter(|owner| *owner == worker).count()
    }

    /// Returns the worker that may settle the events of `key`, and the fence that it needs.
    #[must_use]
    pub fn grant_of(&self, key: &Key) -> (Option<&str>, u64) {
        let shard = &self.list[key.shard()];
        let retained = self.retained.get(key);
        retained.map_or((shard.owner.as_deref(), shard.fence), |it| {
            (Some(&it.worker), it.fence)
        })
    }

    /// Returns whether the group has room for `worker` to retain `count` keys.
    #[must_use]
    pub fn can_retain(&self, worker: &str, count: usize) -> bool {
        let of_others = self.retained.values().filter(|it| *it.worker != *worker);
        of_others.count() + count <= RETAINED_KEYS_MAX
    }

    /// Takes every key from a worker. Its shards are free until [`Self::rebalance`].
    fn take_keys(&mut self, name: &str) {
        self.retained.retain(|_, it| *it.worker != *name);
        for shard in &mut self.list {
            shard.owner.take_if(|owner| **owner == *name);
        }
    }

    pub(super) fn remove_worker(&mut self, name: &str) {
        self.workers.remove(name);
        self.stopping.remove(name);
        self.take_keys(name);
    }

    /// Takes every key from a worker, except those of its own whose handlers run.
    pub(super) fn stop_worker(&mut self, Stopping { worker, running }: Stopping) {
        let known = self.workers.get_key_value(worker.as_str());
        let Some((name, _)) = known.filter(|_| self.can_retain(&worker, running.len())) else {
            return;
        };
        let retain = |key: Key| {
            let (owner, fence) = self.grant_of(&key);
            let worker = name.clone();
            (owner == Some(name)).then_some((key, Retained { worker, fence }))
        };
        let mut retained: Vec<_> = running.into_iter().filter_map(retain).collect();
        planted!(running_keys_given_up(&mut retained));
        self.stopping.insert(name.clone());
        self.take_keys(&worker);
        self.retained.extend(retained);
    }

    /// Adds a worker, if there is room. It replaces a worker of the same name, and gets that
    /// worker's shards under new fences.
    pub(super) fn add_worker(&mut self, name: &str, worker: Worker) {
        self.remove_worker(name);
        if self.workers.len() < SHARDS {
            self.workers.insert(name.into(), worker);
        }
    }

    /// Frees a shard that has been drained.
    pub(super) fn free_shard(&mut self, number: u8) {
        let shard = &mut self.list[usize::from(number)];
        if shard.draining {
            shard.owner = None;
        }
    }

    /// Raises every fence, so that every delivery in flight is stale.
    pub(super) fn raise_fences(&mut self, token: u64) {
        self.retained.clear();
        for shard in &mut self.list {
            shard.fence = token.max(shard.fence.saturating_add(1));
        }
    }

    /// Grants the free shards, and marks as few shards as possible as draining, so that the
    /// workers' counts will differ by at most one.
    pub(super) fn rebalance(&mut self, token: u64) {
        // The workers that own the most keep the remainder of the division.
        let mut workers: Vec<_> = self.workers.keys().collect();
        workers.retain(|name| !self.stopping.contains(*name));
        workers.sort_by_cached_key(|name| std::cmp::Reverse(self.owned_by(name)));
        let count = workers.len();
        let mut room: BTreeMap<&Arc<str>, usize> = (0..)
            .zip(workers)
            .map(|(place, name)| (name, SHARDS / count + usize::from(place < SHARDS % count)))
            .collect();

        // Each worker keeps as many of its shards as it has room for.
        for shard in &mut self.list {
            if let Some(left) = shard.owner.as_ref().and_then(|owner| room.get_mut(owner)) {
                shard.draining = *left == 0;
                *left = left.saturating_sub(1);
                planted!(granted_while_draining(&mut shard.owner, shard.draining));
            }
        }

        // Each free shard goes to the worker with the most room.
        for shard in self.list.iter_mut().filter(|shard| shard.owner.is_none()) {
            let neediest = room.iter_mut().max_by_key(|(_, left)| **left);
            let owner = neediest.map(|(name, left)| {
                *left = left.saturating_sub(1);
                Arc::clone(name)
            });
            shard.grant(owner, token);
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.put_list(&self.workers, |out, (name, worker)| {
            out.put_str(name);
            out.put_varint(worker.nonce);
            out.put_varint(worker.epoch);
            out.put_varint(worker.lease_ms.into());
        });
        for shard in &self.list {
            out.put_option(shard.owner.as_deref(), Put::put_str);
            out.put_varint(shard.fence);
            out.put_flag(shard.draining);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "shares";
        let mut shards = Self::default();
        for _ in 0..reader.count(what)? {
            let name = reader.str(what)?.into();
            let worker = Worker {
                nonce: reader.varint(what)?,
                epoch: reader.varint(what)?,
                lease_ms: reader.varint_u32(what)?,
            };
            shards.workers.insert(name, worker);
        }
        for shard in &mut shards.list {
            shard.owner = reader.option(what, |reader| {
                let known = shards.workers.get_key_value(reader.str(what)?);
                let (name, _) = known.ok_or(DecodeError::Contradiction { what })?;
                Ok(Arc::clone(name))
            })?;
            shard.fence = reader.varint(what)?;
            shard.draining = reader.flag(what)?;
        }
        Ok(shards)
    }

    /// Appends the stopping workers and their keys. Without any, as below feature level 7, it
    /// appends nothing.
    pub(super) fn put_stopping(&self, out: &mut Vec<u8>) {
        if self.stopping.is_empty() {
            return;
        }
        out.put_list(&self.stopping, |out, name| out.put_str(name));
        out.put_list(&self.retained, |out, (key, retained)| {
            key.put(out);
            out.put_str(&retained.worker);
            out.put_varint(retained.fence);
        });
    }

    pub(super) fn read_stopping(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let what = "stopping workers";
        let known = |reader: &mut Reader<'_>| {
            let known = self.workers.get_key_value(reader.str(what)?);
            Ok(known.ok_or(DecodeError::Contradiction { what })?.0.clone())
        };
        self.stopping = reader.list(what, known)?.into_iter().collect();
        for _ in 0..reader.count(what)? {
            let (key, worker, fence) = (Key::read(reader)?, known(reader)?, reader.varint(what)?);
            self.retained.insert(key, Retained { worker, fence });
        }
        Ok(())
    }
}
