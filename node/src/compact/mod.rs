//! Compaction: rewriting a stopped node's storage without erased texts and dropped replicas.
//!
//! Raft matches entries by their ids, and a blanked entry decides as its original does (I37). So each
//! node rewrites its own log, and keeps its votes, memberships and unapplied entries as they are.

mod dormant;
mod replica;

use std::collections::BTreeMap;
use std::io;

use huntlog_machine::{DecodeError, LEVEL_ERASURE, release_of};
use huntlog_raft::{MachineRules, PartitionId};
use huntlog_storage::{Compacted, Storage, Vote};

pub(crate) use dormant::respond_to_drop;
pub use dormant::{Verdict, ask_to_drop};

use crate::partition::RebuildRecordsError;
use replica::Rewrite;

#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    /// The directory is intact, but cannot be compacted as it is.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Read(#[from] RebuildRecordsError),
    #[error("log index {0} does not decode: {1}")]
    Decode(u64, #[source] DecodeError),
    #[error(
        "the rewritten log of partition {0} differs from the original at log index {1}; report this"
    )]
    Differs(PartitionId, u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The terms of a compaction.
pub struct Compaction<'a> {
    pub rules: &'a dyn Fn(PartitionId) -> MachineRules,
    /// The replicas to drop, each with the vote of the leader that has confirmed it.
    pub dropped: BTreeMap<PartitionId, Vote>,
    /// Called with the size of the entries or the snapshot that was just rewritten.
    pub progress: &'a dyn Fn(u64),
    /// Called with a description of data that no read could reach, and that is left out.
    pub left_out: &'a dyn Fn(String),
}

/// Checks that the log is at a level that has blanked entries. A directory that this release has never
/// started can be below it.
pub fn check_level(storage: &Storage, rules: &MachineRules) -> Result<(), CompactError> {
    let log = storage.partition(PartitionId(0));
    // The index stores the committed id. Without it, no erasure would count as applied.
    if log.committed().is_none() {
        let advice = "the node does not know which entries are committed, as after a rebuild of its index; start it, wait until it is ready, and try again";
        return Err(CompactError::Refused(advice.to_owned()));
    }
    match replica::committed_state(storage, &log, rules)?.level() {
        level if level >= LEVEL_ERASURE => Ok(()),
        level => Err(CompactError::Refused(format!(
            "compaction needs feature level {LEVEL_ERASURE}, and this node has applied level {level}; start the cluster with this release, which raises the level"
        ))),
    }
}

impl Compaction<'_> {
    /// Writes the content of `source` into the empty `target`. Blocks.
    ///
    /// # Errors
    /// When the source is damaged, or the target cannot be written. The target is then useless.
    pub fn rewrite(&self, source: &Storage, target: &Storage) -> Result<(), CompactError> {
        let version = source.data_version().max(LEVEL_ERASURE);
        let release = release_of(version).expect("the source was opened");
        (target.raise_data_version(version, release)).map_err(io::Error::other)?;
        let (mut rewrites, mut steps) = (BTreeMap::new(), Vec::new());
        for id in source.partitions() {
            if !self.dropped.contains_key(&id) {
                let rewrite = Rewrite::begin(self, source, target, id)?;
                steps.extend(
                    (0_usize..)
                        .zip(rewrite.segment_ends())
                        .map(|(at, end)| (at, id, end)),
                );
                rewrites.insert(id, rewrite);
            }
        }
        // Retention deletes the oldest segments first, so the partitions' entries keep their order.
        steps.sort_unstable();
        for (_, id, end) in steps {
            let rewrite = rewrites.get_mut(&id).expect("it has begun");
            rewrite.copy(end, self.progress)?;
        }

        let mut markers = BTreeMap::new();
        for id in source.partitions() {
            let (old, new) = (source.partition(id), target.partition(id));
            let (mut vote, mut marker) = (old.vote(), source.compacted(id));
            if let Some(leaders) = self.dropped.get(&id) {
                // A deposed leader may still count on the dropped entries. This vote turns it away.
                let order = |it: &Vote| (it.term, it.node_id, it.committed);
                vote = vote.into_iter().chain([*leaders]).max_by_key(order);
                let ends = old.last().into_iter().chain(marker.dropped);
                marker = Compacted {
                    clean_through: 0,
                    dropped: ends.max_by_key(|it| (it.term, it.node_id, it.index)),
                };
            } else if let Some(rewrite) = rewrites.remove(&id) {
                marker.clean_through = rewrite.finish(target, self.progress)?;
            }
            if let Some(vote) = vote.filter(|_| !planted!(CompactionForgetsVote)) {
                let (done, saved) = std::sync::mpsc::channel();
                new.save_vote(vote, Box::new(move |result| drop(done.send(result))));
                // A simulated storage has no thread.
                while target.step() {}
                (saved.recv().map_err(io::Error::other)?).map_err(io::Error::other)?;
            }
            markers.insert(id, marker);
        }
        Ok(target.save_compacted(&markers)?)
    }
}
