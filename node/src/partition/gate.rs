//! Whether a partition serves, and whether its feature level allows a command.

use std::sync::atomic::Ordering;

use huntlog_machine::EncodedCommand;
use huntlog_raft::NodeId;

use super::{Partition, WriteError};

impl Partition {
    /// Returns the feature level in force, as far as this node has applied the log.
    pub(crate) fn level(&self) -> u32 {
        self.replica.level()
    }

    pub(crate) fn lowest_served_level(&self) -> u32 {
        self.lowest_served_level
    }

    /// Whether the machine knows the number of partitions, and its pool. Until it does, it would
    /// accept hunts of any partition (I13).
    pub(crate) fn is_founded(&self) -> bool {
        if self.founded.load(Ordering::Relaxed) {
            return true;
        }
        let machine = self.replica.machine();
        let layout = machine.view().layout();
        let founded = layout.original == self.count && self.id.0 < layout.total();
        self.founded.store(founded, Ordering::Relaxed);
        founded
    }

    /// Whether the partition takes requests, as far as this node has applied the log. Below the
    /// lowest served level, a new hunt would keep that level's rules for ever (I51).
    pub(crate) fn serves(&self) -> bool {
        self.is_founded()
            && (self.level() >= self.lowest_served_level || planted!(ServesBelowLevel))
    }

    /// Proposes the `commands` that a partition needs before it serves, one after the other. Returns
    /// whether all were applied.
    pub(crate) async fn found(&self, commands: Vec<EncodedCommand>) -> bool {
        for command in commands {
            let Ok(result) = self.proposer.submit(command, None) else {
                return false;
            };
            if !matches!(result.await, Ok(Ok(_))) {
                return false;
            }
        }
        true
    }

    /// Checks that the log may hold commands of the feature level `need`.
    ///
    /// # Errors
    /// [`WriteError::FeatureLevel`], when a lower level is in force. [`WriteError::NoLeader`],
    /// while the level in force is uncertain or the partition does not serve.
    pub(crate) fn check_level(&self, need: u32) -> Result<(), WriteError> {
        if !self.serves() {
            return Err(WriteError::NoLeader);
        }
        let have = self.level();
        if need <= have || planted!(AppliedBelowLevel) {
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

    /// Checks that the leader `id` supports the feature level `need`. A leader of the previous
    /// release would drop the fields that it does not know, and accept the rest.
    ///
    /// # Errors
    /// [`WriteError::FeatureLevel`], when the leader does not support the level.
    /// [`WriteError::NoLeader`], when this node does not know the leader's levels yet.
    pub(crate) fn check_leaders_level(&self, id: NodeId, need: u32) -> Result<(), WriteError> {
        let elsewhere = self.replica.elsewhere.borrow().as_ref().map(|it| it.level);
        let have = elsewhere.unwrap_or_else(|| self.level());
        // Every leader supports the level in force, and no peer lacks the lowest served level.
        if need <= have.max(self.lowest_served_level) {
            return Ok(());
        }
        if elsewhere.is_some() {
            return Err(WriteError::FeatureLevel { have, need });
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
