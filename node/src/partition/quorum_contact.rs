//! A leader's contact with its quorum.

use std::time::Duration;

use crate::limits;
use huntlog_raft::{RaftGroup, RaftTimings};

/// The time since a quorum last acknowledged this node as its leader.
///
/// Raft's reported state is not updated while its core waits for the disk. A leader whose disk
/// hangs would thus seem to lead for ever, even after losing its quorum. The age of the last
/// acknowledgement reveals the loss.
#[derive(Clone)]
pub(crate) struct QuorumContact {
    raft: RaftGroup,
    silence_max: Duration,
}

impl QuorumContact {
    pub(super) fn new(raft: RaftGroup, timings: RaftTimings) -> Self {
        Self {
            raft,
            silence_max: limits::LEADER_SILENCE_MAX.max(timings.lease()),
        }
    }

    /// Returns the time without an acknowledgement after which a leader counts as gone.
    pub(crate) fn silence_max(&self) -> Duration {
        self.silence_max
    }

    /// Returns the time since the last acknowledgement, see [`RaftGroup::quorum_contact_age`].
    pub(crate) fn age(&self) -> Option<Duration> {
        self.raft.quorum_contact_age()
    }

    /// Returns whether a quorum has acknowledged this leader within [`Self::silence_max`].
    pub(crate) fn holds(&self) -> bool {
        self.age().is_some_and(|age| age <= self.silence_max)
    }

    /// Returns whether this node has lost its quorum, so that another node may lead by now.
    pub(crate) fn is_lost(&self) -> bool {
        self.age().is_some_and(|age| age > self.silence_max)
    }
}
