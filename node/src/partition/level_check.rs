//! Checks that the feature level allows a command, before the command is proposed.

use huntlog_machine::{FIRST_LEVEL, LEVEL_PLACEMENT};
use huntlog_raft::NodeId;

use super::{Partition, WriteError};

impl Partition {
    /// Returns the feature level in force, as far as this node has applied the log.
    pub fn level(&self) -> u32 {
        self.replica.level()
    }

    /// Checks that the log may hold commands of the feature level `need`.
    ///
    /// # Errors
    /// [`WriteError::FeatureLevel`], when a lower level is in force. [`WriteError::NoLeader`],
    /// while the level in force is uncertain or the partition is not founded.
    pub fn check_level(&self, need: u32) -> Result<(), WriteError> {
        if !self.is_founded() {
            return Err(WriteError::NoLeader);
        }
        if need == FIRST_LEVEL || planted!(AppliedBelowLevel) {
            return Ok(());
        }
        let have = self.level();
        if need <= have {
            return Ok(());
        }
        // A leader that has applied nothing of its own term may not know a level that an
        // earlier leader has put in force.
        let applied = self.replica.machine().view().last_applied();
        let vote = self.raft.state().vote;
        let leadership = (vote.term, vote.node_id);
        match applied.is_some_and(|applied| (applied.term, applied.node_id) >= leadership) {
            true => Err(WriteError::FeatureLevel { have, need }),
            false => Err(WriteError::NoLeader),
        }
    }

    /// Checks that the leader `id` supports the feature level `need`. A leader of an older
    /// release would drop the fields that it does not know, and accept the rest.
    ///
    /// # Errors
    /// [`WriteError::FeatureLevel`], when the leader does not support the level.
    /// [`WriteError::NoLeader`], when this node does not know the leader's levels yet.
    pub fn check_leaders_level(&self, id: NodeId, need: u32) -> Result<(), WriteError> {
        let elsewhere = self.replica.elsewhere.borrow().as_ref().map(|it| it.level);
        let have = elsewhere.unwrap_or_else(|| self.level());
        // Every leader supports the level in force.
        if need <= have {
            return Ok(());
        }
        if elsewhere.is_some() {
            // With placement that level is at least 10, but a new partition may still report less.
            return match need <= LEVEL_PLACEMENT {
                true => Ok(()),
                false => Err(WriteError::FeatureLevel { have, need }),
            };
        }
        let connection = self.raft.peer_raft().leader_connection();
        let connection = connection.borrow();
        // Trust the leader's reported level only while its connection is open. Once the
        // connection closes, the leader may have restarted with another release.
        let heard = connection
            .as_ref()
            .filter(|leader| leader.vote.node_id == id && leader.end.has_changed().is_ok());
        match heard {
            Some(leader) if leader.feature_level_max >= need => Ok(()),
            Some(_) => Err(WriteError::FeatureLevel { have, need }),
            None => Err(WriteError::NoLeader),
        }
    }
}
