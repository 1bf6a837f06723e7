//! Forks: the points at which a restore has started a new cluster from another cluster's log.
//!
//! Epochs and fences, together called tokens, are log indexes until the first fork. A restore
//! reuses the indexes after its cut, so from then on tokens count from the fork's floor, which is
//! above every token of the old cluster (I24).

use std::sync::Arc;

use thiserror::Error;

use crate::PartitionId;
use crate::codec::{DecodeError, Put, Reader};
use crate::limits::FORKS_MAX;

/// The end of the part of a partition's log that a restore has kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// The last entry kept.
    pub log_index: u64,
    /// The offset after the last event kept.
    pub offset: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fork {
    pub parent_cluster_id: Arc<str>,
    /// The end of the restored log. It is explicit because the entry that raises the level comes
    /// before the fork, and can fire scheduled events.
    pub cut: Cut,
    /// A number above all earlier tokens, and below all later ones.
    pub token_floor: u64,
}

impl Fork {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_str(&self.parent_cluster_id);
        out.put_varint(self.cut.log_index);
        out.put_varint(self.cut.offset);
        out.put_varint(self.token_floor);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "fork";
        Ok(Self {
            parent_cluster_id: reader.str(what)?.into(),
            cut: Cut {
                log_index: reader.varint(what)?,
                offset: reader.varint(what)?,
            },
            token_floor: reader.varint(what)?,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the epoch is from before the cluster was restored, and batches after log index {} of partition {partition} are lost", .cut.log_index
)]
pub struct Forked {
    pub partition: PartitionId,
    /// The cut of the first restore after the epoch began.
    pub cut: Cut,
}

/// The newest forks of a partition, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Forks(pub(crate) Vec<Fork>);

impl Forks {
    pub(crate) fn push(&mut self, fork: Fork) {
        if self.0.len() >= FORKS_MAX {
            self.0.remove(0);
        }
        self.0.push(fork);
    }

    pub(crate) fn token_at(&self, log_index: u64) -> u64 {
        self.0.last().map_or(log_index, |fork| {
            let entries = log_index.saturating_sub(fork.cut.log_index);
            fork.token_floor.saturating_add(entries)
        })
    }

    /// Returns the cut of the first fork after `token` was issued.
    pub(crate) fn cut_after(&self, token: u64) -> Option<Cut> {
        let fork = self.0.iter().find(|fork| token < fork.token_floor);
        fork.filter(|_| !planted!(ForkDoesNotFence))
            .map(|it| it.cut)
    }
}
