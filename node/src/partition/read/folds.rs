//! The node's means for questions about the past: turns to fold, and checkpoints and what-ifs in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_machine::past::{Checkpoint, Comparison, Question};
use huntlog_raft::{PartitionId, blocking};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::limits;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Fold,
    /// A what-if can take seconds, so only one runs at a time and folds keep a turn.
    WhatIf,
    /// The replay of an amendment, which has the turn of [`Folds::wait_to_amend`].
    Amendment,
}

struct KeptWhatIf {
    hunt: String,
    question: Question,
    /// Empty once the timer has expired.
    comparison: Arc<Mutex<Option<Comparison>>>,
    _timer: AbortOnDropHandle<()>,
}

/// The turns and the checkpoints of one node.
pub(crate) struct Folds {
    waiting: Semaphore,
    running: Arc<Semaphore>,
    what_ifs: Arc<Semaphore>,
    /// The turns of amendments without a replay, and with one.
    amendments: [Arc<Semaphore>; 2],
    waiting_to_amend: Semaphore,
    /// The latest what-ifs, oldest first.
    kept: Mutex<Vec<KeptWhatIf>>,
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
            amendments: [(); 2].map(|()| Arc::new(Semaphore::new(1))),
            waiting_to_amend: Semaphore::new(limits::FOLDS_WAITING_MAX),
            kept: Mutex::default(),
            histories: Arc::new(Semaphore::new(limits::HISTORIES_MAX)),
            public_histories: Arc::new(Semaphore::new(1)),
            checkpoints: Mutex::default(),
        }
    }
}

impl Folds {
    /// Waits for a turn, which lasts until the result is dropped. `None` if too many wait.
    pub(crate) async fn take_turn(&self, work: Work) -> Option<impl Send + use<>> {
        if work == Work::Amendment {
            return Some((None, None));
        }
        let _waiting = self.waiting.try_acquire().ok()?;
        let alone = match work {
            Work::WhatIf => self.what_ifs.clone().acquire_owned().await.ok(),
            Work::Fold | Work::Amendment => None,
        };
        Some((alone, self.running.clone().acquire_owned().await.ok()))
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

    pub(crate) fn take_what_if(&self, hunt: &str, question: &Question) -> Option<Comparison> {
        let mut kept = self.kept.lock();
        let place = kept
            .iter()
            .position(|kept| kept.hunt == hunt && kept.question == *question)?;
        kept.remove(place).comparison.lock().take()
    }

    /// Keeps a what-if for a repeat of its request. Blocks while it frees the oldest one.
    pub(crate) fn keep_what_if(&self, hunt: &str, comparison: Comparison, runtime: &Handle) {
        if !comparison.needs_replay() {
            return;
        }
        let question = comparison.asked().clone();
        let comparison = Arc::new(Mutex::new(Some(comparison)));
        let expiring = Arc::downgrade(&comparison);
        let timer = runtime.spawn(async move {
            sleep(limits::KEPT_WHAT_IF_LIFETIME).await;
            blocking::spawn_blocking(move || {
                drop(expiring.upgrade().map(|kept| kept.lock().take()))
            });
        });
        let mut kept = self.kept.lock();
        if kept.len() == limits::KEPT_WHAT_IFS_MAX {
            kept.remove(0);
        }
        kept.push(KeptWhatIf {
            hunt: hunt.to_owned(),
            question,
            comparison,
            _timer: AbortOnDropHandle::new(timer),
        });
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
        while self.size_bytes > threshold!(CHECKPOINTS_BYTES_MAX)
            && self.by_place.len() > limits::CHECKPOINTS_MIN
            && let Some((_, oldest)) = self.by_use.pop_first()
            && let Some((checkpoint, _)) = self.by_place.remove(&oldest)
        {
            crossed!(CHECKPOINTS_BYTES_MAX);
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
