//! The node's means for questions about the past: turns to fold, and checkpoints in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_machine::past::Checkpoint;
use huntlog_raft::PartitionId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Fold,
    /// A what-if can take seconds, so only one runs at a time and folds keep a turn.
    WhatIf,
}

/// The turns and the checkpoints of one node.
pub(crate) struct Folds {
    waiting: Semaphore,
    running: Arc<Semaphore>,
    what_ifs: Arc<Semaphore>,
    histories: Arc<Semaphore>,
    public_histories: Arc<Semaphore>,
    pub(super) checkpoints: Mutex<Checkpoints>,
}

impl Default for Folds {
    fn default() -> Self {
        Self {
            waiting: Semaphore::new(limits::FOLDS_WAITING_MAX),
            running: Arc::new(Semaphore::new(limits::FOLDS_MAX)),
            what_ifs: Arc::new(Semaphore::new(1)),
            histories: Arc::new(Semaphore::new(limits::HISTORIES_MAX)),
            public_histories: Arc::new(Semaphore::new(1)),
            checkpoints: Mutex::default(),
        }
    }
}

impl Folds {
    /// Waits for a turn, which lasts until the result is dropped. `None` if too many wait.
    pub(crate) async fn take_turn(&self, work: Work) -> Option<impl Send + use<>> {
        let _waiting = self.waiting.try_acquire().ok()?;
        let alone = match work {
            Work::WhatIf => self.what_ifs.clone().acquire_owned().await.ok(),
            Work::Fold => None,
        };
        Some((alone, self.running.clone().acquire_owned().await.ok()?))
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

/// The partition and the id of a hunt.
pub(super) type HuntKey = (PartitionId, Arc<str>);

/// Checkpoints, of which the least recently used are dropped first. The applied log never
/// changes, so a checkpoint stays true for ever.
#[derive(Default)]
pub(super) struct Checkpoints {
    /// Each checkpoint by its hunt and next log index, with the number of its last use.
    by_place: BTreeMap<(HuntKey, u64), (Checkpoint, u64)>,
    by_use: BTreeMap<u64, (HuntKey, u64)>,
    uses: u64,
    size_bytes: u64,
}

impl Checkpoints {
    /// Returns the hunt's latest checkpoint that reflects only entries below `end_index`.
    pub(super) fn find(&mut self, hunt: &HuntKey, end_index: u64) -> Option<Checkpoint> {
        let (place, (checkpoint, used)) = self
            .by_place
            .range_mut((hunt.clone(), 0)..=(hunt.clone(), end_index))
            .next_back()?;
        self.uses += 1;
        self.by_use.remove(&std::mem::replace(used, self.uses));
        self.by_use.insert(self.uses, place.clone());
        Some(checkpoint.clone())
    }

    /// Adds a checkpoint. Returns those that make room for it, to be dropped without the lock.
    pub(super) fn insert(&mut self, hunt: &HuntKey, checkpoint: Checkpoint) -> Vec<Checkpoint> {
        let place = (hunt.clone(), checkpoint.next_index);
        let mut dropped = Vec::new();
        if self.by_place.contains_key(&place) {
            return dropped;
        }
        self.uses += 1;
        self.size_bytes += checkpoint.size_bytes;
        self.by_use.insert(self.uses, place.clone());
        self.by_place.insert(place, (checkpoint, self.uses));
        while self.size_bytes > limits::CHECKPOINTS_BYTES_MAX
            && let Some((_, oldest)) = self.by_use.pop_first()
            && let Some((checkpoint, _)) = self.by_place.remove(&oldest)
        {
            self.size_bytes -= checkpoint.size_bytes;
            dropped.push(checkpoint);
        }
        dropped
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn what_ifs_leave_a_slot_for_folds_and_the_queue_is_bounded() {
        let folds = Folds::default();
        let what_if = folds.take_turn(Work::WhatIf).await;
        let mut second = Box::pin(folds.take_turn(Work::WhatIf));
        assert!((&mut second).now_or_never().is_none());
        let fold = folds.take_turn(Work::Fold).await;
        assert!(what_if.is_some() && fold.is_some());

        let mut waiting = Vec::from_iter(
            (1..limits::FOLDS_WAITING_MAX).map(|_| Box::pin(folds.take_turn(Work::Fold))),
        );
        assert!(waiting.iter_mut().all(|turn| turn.now_or_never().is_none()));
        assert!(folds.take_turn(Work::Fold).await.is_none());
        drop((waiting, what_if));
        assert!(second.await.is_some());
    }
}
