//! The byte budget for the past: replays, their kept results, and the views that lists keep.
//!
//! A replay reserves its memory beforehand, and waits only for other replays. Kept results use what
//! is not reserved. They make room just before a replay's first step, so that it can begin from one of
//! them. Kept views use what is left then, and go as soon as a replay needs it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use huntlog_machine::past::{Comparison, Question};
use huntlog_machine::{Hunt, View};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::kept::Kept;
use crate::limits;

#[derive(Default)]
pub(crate) struct PastMemory {
    /// The budget; `None` until the state is measured, and where the node's memory is unknown.
    budget: Mutex<Option<u64>>,
    reserved: Mutex<u64>,
    spare_bytes: AtomicU64,
    pub(super) kept: Mutex<Kept>,
    /// The last measured size of each hunt above [`limits::HUNT_BYTES_MIN`].
    hunt_bytes: Mutex<HashMap<String, u64>>,
    /// The first of the replays that wait for memory holds this.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
    wanted: watch::Sender<()>,
}

/// Returns the budget for the past of a node that may use `memory_bytes`, and whose state takes `state_bytes`.
/// With little memory it overlaps the buffers, which are seldom all full.
fn budget_of(memory_bytes: u64, state_bytes: u64) -> u64 {
    let free = memory_bytes.saturating_sub(state_bytes);
    let beside_process = free.saturating_sub(limits::PROCESS_BYTES) / 8 * 7;
    // The estimate of the state is high, so small hunts keep their past while the node lives.
    let least = beside_process
        .max(memory_bytes / 64)
        .min(limits::PAST_BYTES_MIN);
    free.saturating_sub(limits::BUFFERS_BYTES_MAX).max(least)
}

impl PastMemory {
    /// Measures the state in `views`, derives the budget, and drops what has been kept for too long.
    /// Returns the size of the state. Blocks, since it looks at every player.
    pub(crate) fn measure(&self, views: &[View], memory_bytes: Option<u64>) -> u64 {
        let (mut sizes, mut state_bytes) = (HashMap::new(), 0);
        for view in views {
            state_bytes += view.session_count() * limits::SESSION_BYTES;
            state_bytes += view.key_count() * limits::IDEMPOTENCY_KEY_STATE_BYTES;
            for hunt in view.hunts(None, usize::MAX) {
                let bytes = hunt.size_bytes();
                state_bytes += bytes + hunt.frozen_bytes();
                sizes.extend(
                    (bytes > limits::HUNT_BYTES_MIN).then(|| (hunt.id().to_owned(), bytes)),
                );
            }
        }
        *self.hunt_bytes.lock() = sizes;
        // The limit cannot be read while the node lacks file descriptors.
        if let Some(memory_bytes) = memory_bytes {
            *self.budget.lock() = Some(budget_of(memory_bytes, state_bytes));
        }
        self.released.notify_waiters();
        self.trim_to(self.budget_bytes());
        state_bytes
    }

    pub(crate) fn budget_bytes(&self) -> u64 {
        self.budget.lock().unwrap_or(limits::PAST_BYTES_MIN)
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        let kept = self.kept.lock().size_bytes();
        *self.reserved.lock() + kept + self.spare_bytes.load(Relaxed)
    }

    /// Returns the size of `hunt` as it was last measured.
    pub(crate) fn size_of(&self, hunt: &Hunt) -> u64 {
        let measured = self.hunt_bytes.lock().get(hunt.id()).copied();
        measured.unwrap_or(limits::HUNT_BYTES_MIN)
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
        Some(Spare(self.clone(), bytes)).filter(|_| self.used_bytes() <= self.budget_bytes())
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

    const MIB: u64 = 1 << 20;

    fn with_budget(bytes: u64) -> (Arc<PastMemory>, impl Fn() -> Reservation) {
        let memory = Arc::new(PastMemory::default());
        *memory.budget.lock() = Some(bytes);
        (memory.clone(), move || Reservation::new(memory.clone()))
    }

    #[test]
    fn the_state_and_all_budgets_add_up_to_the_memory_if_there_is_enough() {
        assert_eq!(budget_of(512 * MIB, 112 * MIB), 294 * MIB);
        assert_eq!(budget_of(512 * MIB, 600 * MIB), 8 * MIB);
        assert_eq!(budget_of(2_048 * MIB, 512 * MIB), limits::PAST_BYTES_MIN);
        for memory in [2_560 * MIB, 16_384 * MIB] {
            let sum = 512 * MIB + limits::BUFFERS_BYTES_MAX + budget_of(memory, 512 * MIB);
            assert_eq!(sum, memory);
        }
    }

    #[test]
    fn the_budget_stays_while_the_limit_is_unknown() {
        let memory = PastMemory::default();
        for limit in [Some(72 * MIB), None] {
            memory.measure(&[], limit);
            assert_eq!(memory.budget_bytes(), 7 * MIB);
        }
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
