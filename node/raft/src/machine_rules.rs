//! Creating and restoring state machines.

use std::io;

use huntlog_ids::PartitionId;
use huntlog_machine::{LevelRange, Limits, Machine, RestoreError, release_of};

/// The rules that the machines of a partition are created with. `limits` decide outcomes,
/// so they must be the same on every node and at every replay. The other rules only decide
/// at which entries the machine stops.
#[derive(Debug, Clone)]
pub struct MachineRules {
    /// The limits of the replicated state, fixed for each version of the log.
    pub limits: Limits,
    /// Digests that differ are ignored in the entries up to and including this log index;
    /// 0 to ignore none.
    pub ignore_digests_through: u64,
    /// The feature levels that this node reads. It stops at an entry that raises the level
    /// above them.
    pub levels: LevelRange,
}

impl MachineRules {
    pub fn empty(&self, partition: PartitionId) -> Machine {
        self.prepare(Machine::new(partition, self.limits.clone()))
    }

    fn prepare(&self, mut machine: Machine) -> Machine {
        machine.ignore_digests_through(self.ignore_digests_through);
        machine.accept_levels(self.levels);
        machine
    }

    /// Restores a machine from a snapshot.
    ///
    /// # Errors
    /// When the snapshot cannot be read, is not one, or has a level that this node does not
    /// read.
    pub fn restore(&self, snapshot: &mut impl io::Read) -> Result<Machine, RestoreError> {
        let machine = Machine::restore(snapshot, self.limits.clone())?;
        let level = machine.view().level();
        if !self.levels.contains(level) {
            return Err(RestoreError::LevelUnknown {
                level,
                release: release_of(level).unwrap_or_default().to_owned(),
                supported: self.levels,
            });
        }
        Ok(self.prepare(machine))
    }
}
