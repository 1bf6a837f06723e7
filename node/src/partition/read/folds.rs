//! The turns of a node's questions about the past.

use std::io;
use std::sync::Arc;

use huntlog_raft::blocking::in_background;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::arena::in_fold_arena;
use super::memory::PastMemory;
use crate::limits;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Fold,
    /// A what-if can take seconds, so only one runs at a time and folds keep a turn.
    WhatIf,
    /// The replay of an amendment, which has the turn of [`Folds::wait_to_amend`].
    Amendment,
}

/// Runs `fold` on a thread of low priority. Fails if there is no thread, or `fold` panics.
pub(crate) async fn on_fold_thread<T: Send + 'static>(
    fold: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    in_background("fold", || in_fold_arena(fold)).await
}

/// The turns and the memory of one node.
pub(crate) struct Folds {
    waiting: Semaphore,
    running: Arc<Semaphore>,
    what_ifs: Arc<Semaphore>,
    /// The turns of amendments without a replay, and with one.
    amendments: [Arc<Semaphore>; 2],
    waiting_to_amend: Semaphore,
    histories: Arc<Semaphore>,
    public_histories: Arc<Semaphore>,
    pub(crate) memory: Arc<PastMemory>,
}

impl Folds {
    pub(in crate::partition) fn new(memory: Arc<PastMemory>) -> Self {
        Self {
            waiting: Semaphore::new(limits::FOLDS_WAITING_MAX),
            running: Arc::new(Semaphore::new(limits::FOLDS_MAX)),
            what_ifs: Arc::new(Semaphore::new(1)),
            amendments: [(); 2].map(|()| Arc::new(Semaphore::new(1))),
            waiting_to_amend: Semaphore::new(limits::FOLDS_WAITING_MAX),
            histories: Arc::new(Semaphore::new(limits::HISTORIES_MAX)),
            public_histories: Arc::new(Semaphore::new(1)),
            memory,
        }
    }

    /// Waits for a turn, which lasts until the result is dropped. `None` if too many wait.
    /// The wait for `memory` comes before that for a running fold: a history keeps its memory between turns.
    pub(crate) async fn take_turn<F: Future<Output = ()>>(
        &self,
        work: Work,
        memory: F,
    ) -> Option<[Option<OwnedSemaphorePermit>; 2]> {
        if work == Work::Amendment {
            memory.await;
            return Some([None, None]);
        }
        let _waiting = self.waiting.try_acquire().ok()?;
        let alone = match work {
            Work::WhatIf => self.what_ifs.clone().acquire_owned().await.ok(),
            Work::Fold | Work::Amendment => None,
        };
        memory.await;
        Some([alone, self.running.clone().acquire_owned().await.ok()])
    }

    /// Waits until no other amendment runs, since two of one hunt would outdate each other's replays.
    /// A later end waits for no replay, and no amendment waits for readers. `None` if too many wait.
    pub(crate) async fn wait_to_amend(&self, needs_replay: bool) -> Option<OwnedSemaphorePermit> {
        let _waiting = self.waiting_to_amend.try_acquire().ok()?;
        self.amendments[usize::from(needs_replay)]
            .clone()
            .acquire_owned()
            .await
            .ok()
    }

    /// Reserves a place for a history, which holds a folded hunt between its turns.
    pub(crate) fn reserve_history(&self) -> Option<OwnedSemaphorePermit> {
        self.histories.clone().try_acquire_owned().ok()
    }

    /// Waits until no other public history runs, so that organisers keep a fold for themselves.
    pub(crate) async fn wait_for_public_history(&self) -> Option<OwnedSemaphorePermit> {
        self.public_histories.clone().acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn what_ifs_leave_a_slot_for_folds_and_the_queue_is_bounded() {
        let folds = Folds::new(Arc::default());
        let what_if = folds.take_turn(Work::WhatIf, async {}).await;
        let mut second = Box::pin(folds.take_turn(Work::WhatIf, async {}));
        assert!((&mut second).now_or_never().is_none());
        let fold = folds.take_turn(Work::Fold, async {}).await;
        assert!(what_if.is_some() && fold.is_some());

        let mut waiting = Vec::from_iter(
            (1..limits::FOLDS_WAITING_MAX).map(|_| Box::pin(folds.take_turn(Work::Fold, async {}))),
        );
        assert!(waiting.iter_mut().all(|turn| turn.now_or_never().is_none()));
        assert!(folds.take_turn(Work::Fold, async {}).await.is_none());
        drop((waiting, what_if));
        assert!(second.await.is_some());
    }
}
