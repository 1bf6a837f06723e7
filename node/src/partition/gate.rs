//! Whether a partition serves, and whether its feature level allows a command.

use std::sync::atomic::Ordering;

use huntlog_machine::EncodedCommand;

use super::{Partition, WriteError};

impl Partition {
    /// Returns the feature level in force, as far as this node has applied the log.
    pub(crate) fn level(&self) -> u32 {
        self.replica.level()
    }

    /// Like [`Self::level`], but a dormant replica has it from the partition's members.
    fn known_level(&self) -> u32 {
        let elsewhere = self.replica.elsewhere.borrow().as_ref().map(|it| it.level);
        elsewhere.unwrap_or_else(|| self.level())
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

    /// Checks that the partition's level, as far as this node knows it, is one that this release
    /// serves. At a lower one, a new hunt would keep that level's rules for ever (I51).
    pub(crate) fn check_served_level(&self) -> Result<(), WriteError> {
        let (have, need) = (self.known_level(), self.lowest_served_level);
        match have >= need || planted!(ServesBelowLevel) {
            true => Ok(()),
            false => Err(WriteError::LevelNotServed { have, need }),
        }
    }

    /// Whether the partition takes requests.
    pub(crate) fn serves(&self) -> bool {
        self.is_founded() && self.check_served_level().is_ok()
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
    /// while the level in force is uncertain or the partition is not founded. Also as
    /// [`Self::check_served_level`].
    pub(crate) fn check_level(&self, need: u32) -> Result<(), WriteError> {
        self.check_served_level()?;
        if !self.is_founded() {
            return Err(WriteError::NoLeader);
        }
        let have = self.known_level();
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
}
