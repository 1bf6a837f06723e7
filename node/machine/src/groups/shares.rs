//! Workers, and the shares of the keys that they own.
//!
//! Apply assigns the shares itself, so there is no coordinator to fail. A share without an
//! owner is granted at once. A share that has to move is only marked as draining, and is granted
//! once the leader reports that its owner has nothing of it in hand (I18).

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_planted::machine as planted;

use crate::codec::{DecodeError, Put, Reader};
use crate::limits::SHARES;

/// A worker of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Worker {
    /// The hash of the nonce that tells this process from others of the same name.
    pub nonce: u64,
    /// The log index at which the worker joined.
    pub epoch: u64,
    /// The lease of the policy under which the worker joined. The worker counts on it, so a later
    /// policy does not shorten it.
    pub lease_ms: u32,
}

/// One of the 256 classes of a group's keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Share {
    /// The owner's name; `None` only while the group has no worker.
    pub owner: Option<Arc<str>>,
    /// The fence of the share's deliveries. It is the log index of the grant, or more if one entry
    /// grants the share twice. It never falls.
    pub fence: u64,
    /// Whether the share is about to move, so that nothing more of it is delivered.
    pub draining: bool,
}

impl Share {
    fn grant(&mut self, owner: Option<Arc<str>>, log_index: u64) {
        *self = Self {
            owner,
            fence: log_index.max(self.fence.saturating_add(1)),
            draining: false,
        };
    }
}

/// The workers of a group, and the owner of each share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shares {
    /// The workers, by name.
    pub workers: BTreeMap<Arc<str>, Worker>,
    /// The shares, by [`Key::share`](super::Key::share).
    pub list: Vec<Share>,
}

impl Default for Shares {
    fn default() -> Self {
        Self {
            workers: BTreeMap::new(),
            list: vec![Share::default(); SHARES],
        }
    }
}

impl Shares {
    /// Returns the number of shares that `worker` owns.
    #[must_use]
    pub fn owned_by(&self, worker: &str) -> usize {
        let owners = self.list.iter().filter_map(|share| share.owner.as_deref());
        owners.filter(|owner| *owner == worker).count()
    }

    /// Removes a worker. Its shares are free until [`Self::rebalance`].
    pub(super) fn remove_worker(&mut self, name: &str) {
        self.workers.remove(name);
        for share in &mut self.list {
            share.owner.take_if(|owner| **owner == *name);
        }
    }

    /// Adds a worker, if there is room. It replaces a worker of the same name, and gets that
    /// worker's shares under new fences.
    pub(super) fn add_worker(&mut self, name: &str, worker: Worker) {
        self.remove_worker(name);
        if self.workers.len() < SHARES {
            self.workers.insert(name.into(), worker);
        }
    }

    /// Frees a share that has been drained.
    pub(super) fn free_share(&mut self, number: u8) {
        let share = &mut self.list[usize::from(number)];
        if share.draining {
            share.owner = None;
        }
    }

    /// Raises every fence, so that everything in the workers' hands is void.
    pub(super) fn raise_fences(&mut self, log_index: u64) {
        for share in &mut self.list {
            share.fence = log_index.max(share.fence.saturating_add(1));
        }
    }

    /// Grants the free shares, and marks as few shares as possible as draining, so that the
    /// workers' counts will differ by at most one.
    pub(super) fn rebalance(&mut self, log_index: u64) {
        // The workers that own the most keep the remainder of the division.
        let mut workers: Vec<_> = self.workers.keys().collect();
        workers.sort_by_cached_key(|name| std::cmp::Reverse(self.owned_by(name)));
        let count = workers.len();
        let mut room: BTreeMap<&Arc<str>, usize> = (0..)
            .zip(workers)
            .map(|(place, name)| (name, SHARES / count + usize::from(place < SHARES % count)))
            .collect();

        // Each worker keeps as many of its shares as it has room for.
        for share in &mut self.list {
            if let Some(left) = share.owner.as_ref().and_then(|owner| room.get_mut(owner)) {
                share.draining = *left == 0;
                *left = left.saturating_sub(1);
                planted::granted_while_draining(&mut share.owner, share.draining);
            }
        }

        // Each free share goes to the worker with the most room.
        for share in self.list.iter_mut().filter(|share| share.owner.is_none()) {
            let neediest = room.iter_mut().max_by_key(|(_, left)| **left);
            let owner = neediest.map(|(name, left)| {
                *left = left.saturating_sub(1);
                Arc::clone(name)
            });
            share.grant(owner, log_index);
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.put_list(&self.workers, |out, (name, worker)| {
            out.put_str(name);
            out.put_varint(worker.nonce);
            out.put_varint(worker.epoch);
            out.put_varint(worker.lease_ms.into());
        });
        for share in &self.list {
            out.put_option(share.owner.as_deref(), Put::put_str);
            out.put_varint(share.fence);
            out.put_flag(share.draining);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "shares";
        let mut shares = Self::default();
        for _ in 0..reader.count(what)? {
            let name = reader.str(what)?.into();
            let worker = Worker {
                nonce: reader.varint(what)?,
                epoch: reader.varint(what)?,
                lease_ms: reader.varint_u32(what)?,
            };
            shares.workers.insert(name, worker);
        }
        for share in &mut shares.list {
            share.owner = reader.option(what, |reader| {
                let known = shares.workers.get_key_value(reader.str(what)?);
                let (name, _) = known.ok_or(DecodeError::Contradiction { what })?;
                Ok(Arc::clone(name))
            })?;
            share.fence = reader.varint(what)?;
            share.draining = reader.flag(what)?;
        }
        Ok(shares)
    }
}
