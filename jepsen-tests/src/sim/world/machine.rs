//! The machines of a world, and their faults.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::LevelRange;

use crate::sim::boot::Boot;
use crate::sim::clients::Program;
use crate::sim::disk::Disk;
use crate::sim::faults::Fault;
use crate::sim::host::Process;
use crate::sim::invariants::MachineClock;
use crate::sim::node::NodeHandle;
use crate::sim::scarcity::Memory;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sim) struct ClockFault {
    /// The offset of the wall clock, in milliseconds; positive when it is ahead.
    pub(in crate::sim) wall_ahead_ms: i64,
    /// The drift of all clocks, in parts per million; positive when they are fast.
    pub(in crate::sim) drift_ppm: i64,
}

pub(in crate::sim) struct NodeMachine {
    pub(in crate::sim) process: Option<Process>,
    pub(in crate::sim) handle: Option<NodeHandle>,
    pub(in crate::sim) disk: Disk,
    pub(super) boot: Boot,
    pub(super) memory: Memory,
    pub(super) initial: Vec<u64>,
    pub(super) clock_faults: BTreeMap<u64, ClockFault>,
    /// The feature levels that its process reads.
    pub(in crate::sim) levels: LevelRange,
    /// The feature levels that the node will read after its next restart, if it changes
    /// release.
    pub(in crate::sim) next_levels: Option<LevelRange>,
    /// Set if the disk is compacted before the next start: whether dormant replicas are dropped.
    pub(in crate::sim) next_compaction: Option<bool>,
    /// The number of processes that the machine has run so far.
    pub(in crate::sim) life: u64,
    /// The time at which the last of them started.
    pub(super) started: Duration,
    /// The fault that has planned a torn write on its disk.
    pub(super) to_tear: Option<Fault>,
    /// The number of its disk's failed syncs when its process was started.
    pub(super) syncs_failed_before: u64,
    /// The number of its disk's failed syncs that are already counted as faults.
    pub(super) syncs_failed_counted: u64,
    /// Whether the node has ended for good.
    pub(in crate::sim) retired: bool,
    /// The time at which its process is started again, if it is down.
    pub(in crate::sim) back_at: Option<Duration>,
}

impl NodeMachine {
    pub(super) fn new(disk: Disk, memory: Memory, initial: &[u64], levels: LevelRange) -> Self {
        Self {
            process: None,
            handle: None,
            disk,
            boot: Boot::default(),
            memory,
            initial: initial.to_vec(),
            clock_faults: BTreeMap::new(),
            levels,
            next_levels: None,
            next_compaction: None,
            life: 0,
            started: Duration::ZERO,
            to_tear: None,
            syncs_failed_before: 0,
            syncs_failed_counted: 0,
            retired: false,
            back_at: None,
        }
    }

    /// Returns the combined error of the machine's active clock faults.
    fn clock(&self) -> ClockFault {
        let sum = |sum: ClockFault, fault: &ClockFault| ClockFault {
            wall_ahead_ms: sum.wall_ahead_ms + fault.wall_ahead_ms,
            drift_ppm: sum.drift_ppm + fault.drift_ppm,
        };
        self.clock_faults.values().fold(ClockFault::default(), sum)
    }

    pub(super) fn describe_clock(&self) -> MachineClock {
        MachineClock {
            step_ms: self.clock().wall_ahead_ms,
            drift_ms: self.process.as_ref().map_or(0, Process::drifted_ms),
            has_stored: self.boot.has_stored(),
            is_down: self.process.is_none(),
        }
    }

    /// Applies the machine's clock offset and drift to its process.
    pub(super) fn set_clock(&mut self) {
        let clock = self.clock();
        if let Some(process) = &mut self.process {
            process.set_wall_ahead_ms(clock.wall_ahead_ms);
            process.set_drift_ppm(clock.drift_ppm);
        }
    }
}

pub(in crate::sim) struct ClientMachine {
    pub(in crate::sim) process: Option<Process>,
    pub(in crate::sim) program: Arc<dyn Program>,
    /// The index of its group in the world.
    pub(super) group: usize,
    pub(super) ip: IpAddr,
    pub(in crate::sim) back_at: Option<Duration>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::random::Random;

    #[test]
    fn removing_one_clock_fault_keeps_the_others() {
        let disk = Disk::new(1, Random::new(1, 1));
        let mut machine = NodeMachine::new(disk, Memory::default(), &[], LevelRange::SUPPORTED);
        let jump = ClockFault {
            wall_ahead_ms: 3_600_000,
            drift_ppm: 0,
        };
        let drift = ClockFault {
            wall_ahead_ms: 0,
            drift_ppm: -70_000,
        };
        machine.clock_faults.insert(1, jump);
        machine.clock_faults.insert(2, drift);
        let both = ClockFault {
            wall_ahead_ms: 3_600_000,
            drift_ppm: -70_000,
        };
        assert_eq!(machine.clock(), both);
        machine.clock_faults.remove(&1);
        assert_eq!(machine.clock(), drift);
        machine.clock_faults.remove(&2);
        assert_eq!(machine.clock(), ClockFault::default());
    }
}
