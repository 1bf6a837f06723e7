//! Faults of the nodes' machines, and the moments at which they take effect.

use std::time::Duration;

use huntlog_storage::Crash;

use super::{ClockFault, World};
use crate::history::Phase as FaultPhase;
use crate::sim::clients::MachineChange;
use crate::sim::faults::Fault;
use crate::sim::interpose::true_time_ms;

impl World {
    /// Makes the change that a liveness check has asked for.
    pub(in crate::sim) fn change_machine(&mut self, id: u64, change: MachineChange) {
        // The nemesis numbers its faults from 1.
        const FAULT: u64 = 0;
        match change {
            MachineChange::Kill => self.crash_node(id, Crash::Process),
            MachineChange::SyncTime(time) => {
                let times = time..time + Duration::from_millis(1);
                self.nodes[&id].disk.slow_down(FAULT, times);
            }
            MachineChange::ClockAheadMs(wall_ahead_ms) => {
                self.set_clock_wrong(
                    id,
                    FAULT,
                    ClockFault {
                        wall_ahead_ms,
                        drift_ppm: 0,
                    },
                );
            }
            MachineChange::AcceptedClockAheadMs(step_ms) => {
                self.steps.believe(id, step_ms, true_time_ms());
                self.change_machine(id, MachineChange::ClockAheadMs(step_ms));
            }
            MachineChange::Repair => {
                self.set_clock_right(id, FAULT);
                self.nodes[&id].disk.speed_up(FAULT);
                if self.nodes[&id].process.is_none() {
                    self.start_node(id);
                }
            }
        }
    }

    /// Applies the error `wrong` to the node's clocks, until `fault` is over.
    pub(in crate::sim) fn set_clock_wrong(&mut self, id: u64, fault: u64, wrong: ClockFault) {
        if let Some(machine) = self.nodes.get_mut(&id) {
            machine.clock_faults.insert(fault, wrong);
            machine.set_clock();
        }
    }

    /// Ends one fault of the node's clocks.
    pub(in crate::sim) fn set_clock_right(&mut self, id: u64, fault: u64) {
        if let Some(machine) = self.nodes.get_mut(&id) {
            machine.clock_faults.remove(&fault);
            machine.set_clock();
        }
    }

    /// Resumes the node's paused process, unless a later process has replaced it. `life`
    /// is the number of the paused process.
    pub(in crate::sim) fn resume_node(&mut self, id: u64, life: u64) {
        if let Some(machine) = self.nodes.get_mut(&id)
            && machine.life == life
            && let Some(process) = &mut machine.process
        {
            process.resume(self.now);
        }
    }

    /// Schedules a power cut in the middle of an upcoming operation on the node's disk. The
    /// fault is counted when the cut happens.
    pub(in crate::sim) fn tear_a_write(&mut self, id: u64, fault: Fault, after: u64) {
        if let Some(machine) = self.nodes.get_mut(&id) {
            machine.disk.stop_after(after);
            machine.to_tear = Some(fault);
        }
    }

    /// Cuts the power of machines whose disk has stopped in the middle of an operation.
    pub(super) fn darken_broken(&mut self) {
        let broken: Vec<u64> = self
            .nodes
            .iter()
            .filter(|(_, machine)| machine.process.is_some() && machine.disk.is_down())
            .map(|(id, _)| *id)
            .collect();
        for id in broken {
            let torn = self.nodes.get_mut(&id).and_then(|node| node.to_tear.take());
            if let Some(fault) = torn {
                self.common().fault(fault, FaultPhase::Start, &[id]);
            }
            self.crash_node(id, Crash::Power);
            if let Some(machine) = self.nodes.get_mut(&id) {
                machine
                    .back_at
                    .get_or_insert(self.now + Duration::from_secs(1));
            }
        }
    }

    /// Counts the planned sync failures that have happened.
    pub(super) fn note_failed_syncs(&mut self) {
        let shared = &self.groups[0].shared;
        for (id, machine) in &mut self.nodes {
            let failed = machine.disk.syncs_failed();
            for _ in machine.syncs_failed_counted..failed {
                shared.fault(Fault::DiskFailing, FaultPhase::Start, &[*id]);
            }
            machine.syncs_failed_counted = failed;
        }
    }
}
