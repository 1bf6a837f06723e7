//! The byte budget for the past: replays, their kept results, and the views that lists keep.
//!
//! A replay reserves its memory beforehand, and waits only for other replays. Kept results use what
//! is not reserved. They make room just before a replay's first step, so that it can begin from one of
//! them. Kept views use what is left then, and go as soon as a replay needs it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use huntlog_machine::Hunt;
use huntlog_machine::past::{Comparison, Question};
use huntlog_raft::blocking;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::kept::Kept;
use crate::limits;

#[derive(Default)]
pub(crate) struct PastMemory {
    budget: Mutex<Budget>,
    reserved: Mutex<u64>,
    spare_bytes: AtomicU64,
    /// Whether the process is about to run out of memory. Replays then end.
    is_overdrawn: AtomicBool,
    pub(super) kept: Mutex<Kept>,
    /// The size of each large hunt that was measured lately, and the time of that.
    hunt_bytes: Mutex<HashMap<String, (u64, Instant)>>,
    /// The first of the replays that wait for memory holds this.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
    wanted: watch::Sender<()>,
}

#[derive(Clone, Copy)]
struct Budget {
    bytes: u64,
    /// The part of it that kept results and views may use.
    kept_bytes: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            bytes: limits::PAST_BYTES_DEFAULT,
            kept_bytes: limits::PAST_BYTES_DEFAULT,
        }
    }
}

impl PastMemory {
    /// Sets the budget, of which `kept_bytes` may be kept. Blocks while it frees what no longer fits.
    pub(in crate::partition) fn set_budget(&self, bytes: u64, kept_bytes: u64) {
        *self.budget.lock() = Budget { bytes, kept_bytes };
        self.released.notify_waiters();
        self.expire();
    }

    /// Drops what has been kept for too long, or no longer fits. Blocks while it frees that.
    pub(in crate::partition) fn expire(&self) {
        let mut sizes = self.hunt_bytes.lock();
        sizes.retain(|_, (_, measured)| measured.elapsed() < limits::SIZE_KEPT_MAX);
        drop(sizes);
        let kept_bytes = self.budget.lock().kept_bytes;
        if self.spare_bytes.load(Relaxed) > kept_bytes {
            self.wanted.send_replace(());
        }
        self.trim_to(kept_bytes);
    }

    /// Drops the kept results and views, which share memory with the state. Blocks.
    pub(in crate::partition) fn drop_kept(&self) {
        self.wanted.send_replace(());
        self.trim_to(0);
    }

    pub(in crate::partition) fn set_overdrawn(&self, is_overdrawn: bool) {
        self.is_overdrawn.store(is_overdrawn, Relaxed);
    }

    pub(super) fn is_overdrawn(&self) -> bool {
        self.is_overdrawn.load(Relaxed)
    }

    pub(in crate::partition) fn is_replaying(&self) -> bool {
        *self.reserved.lock() > 0
    }

    pub(crate) fn budget_bytes(&self) -> u64 {
        self.budget.lock().bytes
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        let kept = self.kept.lock().size_bytes();
        *self.reserved.lock() + kept + self.spare_bytes.load(Relaxed)
    }

    /// Returns the size of `hunt`. That of a large hunt can be a few seconds old.
    pub(crate) fn size_of(&self, hunt: &Hunt) -> u64 {
        if hunt.player_count() < limits::SIZE_KEPT_PLAYERS_MIN {
            return hunt.size_bytes();
        }
        if let Some((bytes, _)) = self.hunt_bytes.lock().get(hunt.id()) {
            return *bytes;
        }
        let bytes = blocking::in_place(|| hunt.size_bytes());
        let measured = (bytes, Instant::now());
        self.hunt_bytes
            .lock()
            .insert(hunt.id().to_owned(), measured);
        bytes
    }

    /// Drops the kept results that do not fit beside the reservations. Blocks while it frees them.
    pub(super) fn trim(&self) {
        if self.used_bytes() > self.budget_bytes() {
            self.wanted.send_replace(());
        }
        let reserved = *self.reserved.lock();
        self.trim_to(self.budget_bytes().saturating_sub(reserved));
    }

    fn trim_to(&self, room: u64) {
        let dropped = self.kept.lock().trim(room);
        drop(dropped);
    }

    /// Returns the kept what-if for `question`. Blocks while it frees the hunt's others.
    pub(crate) fn take_what_if(&self, hunt: &str, question: &Question) -> Option<Comparison> {
        let taken = self.kept.lock().take_what_ifs(hunt, question);
        taken.into_iter().find(|it| it.asked() == question)
    }

    /// Keeps a what-if for a repeat of its request. The caller's reservation covers it meanwhile.
    pub(crate) fn keep_what_if(&self, comparison: Comparison) {
        if comparison.needs_replay() {
            self.kept.lock().add_what_if(comparison);
        }
    }

    /// Takes `bytes` that nobody else needs, until [`Self::wanted`].
    pub(crate) fn take_spare(self: &Arc<Self>, bytes: u64) -> Option<Spare> {
        self.spare_bytes.fetch_add(bytes, Relaxed);
        let spare = Spare(self.clone(), bytes);
        let kept_bytes = self.budget.lock().kept_bytes;
        (self.used_bytes() <= kept_bytes).then_some(spare)
    }

    /// Returns a future that completes once a replay has lacked memory after this call.
    pub(crate) fn wanted(&self) -> impl Future<Output = ()> + use<> {
        let mut wanted = self.wanted.subscribe();
        async move { _ = wanted.changed().await }
    }
}

/// Memory that no replay waits for, until this is dropped.
pub(crate) struct Spare(Arc<PastMemory>, u64);

impl Drop for Spare {
    fn drop(&mut self) {
        self.0.spare_bytes.fetch_sub(self.1, Relaxed);
    }
}

/// The memory of one request, until this is dropped.
pub(crate) struct Reservation {
    memory: Arc<PastMemory>,
    bytes: AtomicU64,
    /// The bytes that the request has waited for in vain.
    lacking: AtomicU64,
}

impl Reservation {
    pub(crate) fn new(memory: Arc<PastMemory>) -> Self {
        Self {
            memory,
            bytes: AtomicU64::new(0),
            lacking: AtomicU64::new(0),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Returns the most that the request can have.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.memory.budget_bytes().max(self.bytes())
    }

    pub(crate) fn lacking(&self) -> Option<u64> {
        Some(self.lacking.load(Relaxed))
            .filter(|_| self.bytes() == 0)
            .filter(|it| *it > 0)
    }

    /// Waits for `bytes`, or for the whole budget if that is less: an early moment needs less than
    /// the estimate. A request that has memory never waits, since two such could wait for each other.
    pub(crate) async fn wait_for(&self, bytes: u64) {
        if bytes == 0 || self.bytes() > 0 {
            return;
        }
        self.lacking.store(bytes, Relaxed);
        let _first = self.memory.queue.lock().await;
        loop {
            let released = self.memory.released.notified();
            if self.grow_to(bytes.min(self.memory.budget_bytes())) {
                return;
            }
            released.await;
        }
    }

    /// Returns whether the request now has `bytes` or more.
    pub(super) fn grow_to(&self, bytes: u64) -> bool {
        let room = self.memory.budget_bytes();
        let mut reserved = self.memory.reserved.lock();
        let more = bytes.saturating_sub(self.bytes());
        if more > room.saturating_sub(*reserved) {
            self.memory.wanted.send_replace(());
            return false;
        }
        *reserved += more;
        self.bytes.fetch_add(more, Relaxed);
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *self.memory.reserved.lock() -= self.bytes();
        self.memory.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn with_budget(bytes: u64) -> (Arc<PastMemory>, impl Fn() -> Reservation) {
        let memory = Arc::new(PastMemory::default());
        memory.set_budget(bytes, bytes);
        (memory.clone(), move || Reservation::new(memory.clone()))
    }

    #[tokio::test]
    async fn replays_wait_in_order_and_one_beyond_the_budget_runs_alone() {
        let (memory, new) = with_budget(100);
        let (first, second, huge, small) = (new(), new(), new(), new());
        first.wait_for(60).await;
        second.wait_for(40).await;
        assert!(!second.grow_to(41) && second.grow_to(40));
        let mut waits = [huge.wait_for(500), small.wait_for(1)].map(Box::pin);
        assert!(waits.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(new().wait_for(0).now_or_never().is_some());

        drop(first);
        assert!(waits.iter_mut().all(|it| it.now_or_never().is_none()));
        assert_eq!((huge.lacking(), second.lacking()), (Some(500), None));
        drop(second);
        assert_eq!(
            waits.each_mut().map(|it| it.now_or_never()),
            [Some(()), None]
        );
        assert_eq!((huge.bytes(), memory.used_bytes()), (100, 100));
    }

    #[tokio::test]
    async fn a_replay_does_not_wait_for_spare_memory_but_calls_for_it() {
        let (memory, new) = with_budget(100);
        assert!(memory.take_spare(101).is_none());
        let (spare, replay) = (memory.take_spare(60), new());
        let mut wanted = Box::pin(memory.wanted());
        assert!(spare.is_some() && replay.wait_for(40).now_or_never().is_some());
        memory.trim();
        assert!((&mut wanted).now_or_never().is_none());
        assert!(replay.grow_to(41));
        memory.trim();
        assert!(wanted.now_or_never().is_some());
        drop(spare);
        assert!(memory.take_spare(60).is_none() && memory.take_spare(59).is_some());
    }
}
