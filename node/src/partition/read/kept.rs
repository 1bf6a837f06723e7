//! The results of folds that a node keeps for later requests: checkpoints and what-ifs.
//!
//! Freeing a hunt takes long, so whatever goes is returned, to be dropped without a lock.

use std::collections::VecDeque;
use std::sync::Arc;

use huntlog_machine::past::{Checkpoint, Comparison, Question};
use huntlog_raft::PartitionId;
use tokio::time::Instant;

use crate::limits;

/// The partition and the id of a hunt.
pub(super) type HuntKey = (PartitionId, Arc<str>);

/// The applied log never changes, so a checkpoint stays true for ever.
#[derive(Default)]
pub(super) struct Kept {
    /// The checkpoints with the times of their last use, oldest first.
    checkpoints: VecDeque<(HuntKey, Checkpoint, Instant)>,
    checkpoint_bytes: u64,
    /// The latest what-ifs, oldest first.
    what_ifs: VecDeque<(Comparison, Instant)>,
}

impl Kept {
    pub(super) fn size_bytes(&self) -> u64 {
        let what_ifs = self.what_ifs.iter().map(|(it, _)| it.size_bytes());
        self.checkpoint_bytes + what_ifs.sum::<u64>()
    }

    /// Returns the hunt's latest checkpoint that reflects only entries below `end_index`.
    pub(super) fn find_checkpoint(&mut self, hunt: &HuntKey, end_index: u64) -> Option<Checkpoint> {
        let places = self.checkpoints.iter().enumerate();
        let usable = places.filter(|(_, (of, it, _))| it.next_index <= end_index && of == hunt);
        let (place, _) = usable.max_by_key(|(_, (_, it, _))| it.next_index)?;
        let (of, found, _) = self.checkpoints.remove(place)?;
        self.checkpoints
            .push_back((of, found.clone(), Instant::now()));
        Some(found)
    }

    pub(super) fn add_checkpoint(&mut self, hunt: &HuntKey, new: Checkpoint) {
        self.checkpoint_bytes += new.size_bytes;
        self.checkpoints
            .push_back((hunt.clone(), new, Instant::now()));
    }

    /// Removes the hunt's what-if for `question`, and its other complete ones: a new replay would
    /// double their memory. An interrupted what-if stays, since its caller is about to repeat it.
    pub(super) fn take_what_ifs(&mut self, hunt: &str, question: &Question) -> Vec<Comparison> {
        let (taken, left): (VecDeque<_>, _) = self.what_ifs.drain(..).partition(|(it, _)| {
            it.hunt().id() == hunt && (it.is_complete() || it.asked() == question)
        });
        self.what_ifs = left;
        taken.into_iter().map(|(it, _)| it).collect()
    }

    pub(super) fn add_what_if(&mut self, comparison: Comparison) {
        self.what_ifs.push_back((comparison, Instant::now()));
    }

    /// Removes what is too old or too many, and then the least recently used until the rest fits
    /// into `room`. Checkpoints go first, since an organiser waits for a what-if.
    pub(super) fn trim(&mut self, room: u64) -> impl Send + use<> {
        let is_old = |used: Instant| used.elapsed() >= limits::KEPT_FOLD_LIFETIME;
        let (mut checkpoints, mut what_ifs) = (Vec::new(), Vec::new());
        while let Some((_, oldest, used)) = self.checkpoints.front() {
            let is_full = self.checkpoint_bytes > threshold!(CHECKPOINTS_BYTES_MAX)
                && self.checkpoints.len() > limits::CHECKPOINTS_MIN;
            crossed!(CHECKPOINTS_BYTES_MAX if is_full);
            if !is_full && !is_old(*used) && self.size_bytes() <= room {
                break;
            }
            self.checkpoint_bytes -= oldest.size_bytes;
            checkpoints.extend(self.checkpoints.pop_front());
        }
        while self.what_ifs.front().is_some_and(|(_, kept)| is_old(*kept))
            || self.what_ifs.len() > limits::KEPT_WHAT_IFS_MAX
            || self.size_bytes() > room
        {
            what_ifs.extend(self.what_ifs.pop_front());
        }
        (checkpoints, what_ifs)
    }
}
