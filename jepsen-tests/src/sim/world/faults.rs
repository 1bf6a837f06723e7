//! Faults of the nodes' machines, and the moments at which they take effect.

use std::time::Duration;

use huntlog_storage::Crash;

use super::{ClockFault, World};
use crate::history::Phase as FaultPhase;
use crate::sim::clients::MachineChange;
use crate::sim::faults::Fault;
use crate::sim::host::Process;
use crate::sim::interpose::true_time_ms;
use crate::sim::scarcity::{Resource, Scarcity};

impl World {
    /// Makes the change that a liveness check has asked for.
    pub(in crate::sim) fn change_machine(&mut self, id: u64, change: MachineChange) {
        // The nemesis numbers its faults from 1.
        const FAULT: u64 = 0;
        match change {
            MachineChange::Kill => self.crash_node(id, Crash::Process),
            MachineChange::Start => self.start_node(id),
            MachineChange::Fill(scarcity) => self.take_room(id, scarcity),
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
                self.make_room(id, Resource::Memory);
                self.make_room(id, Resource::Disk);
                if self.nodes[&id].process.is_none() {
                    self.start_node(id);
                }
            }
        }
    }

    /// Leaves the node's machine short of a resource.
    pub(in crate::sim) fn take_room(&self, id: u64, scarcity: Scarcity) {
        let machine = &self.nodes[&id];
        match scarcity.resource {
            Resource::Memory => machine.memory.set_scarcity(Some(scarcity)),
            Resource::Disk => {
                let free_bytes = scarcity.free_disk_bytes();
                machine.disk.set_scarce_bytes(Some(free_bytes));
            }
        }
        self.common().shortages.lock().begin(id, scarcity, self.now);
        self.trace
            .line(&format!("world: node {id} has {scarcity:?}"));
    }

    /// Ends the shortage of `resource` on the node's machine, if it has one.
    pub(in crate::sim) fn make_room(&self, id: u64, resource: Resource) {
        let machine = &self.nodes[&id];
        match resource {
            Resource::Memory => machine.memory.set_scarcity(None),
            Resource::Disk => machine.disk.set_scarce_bytes(None),
        }
        self.common().shortages.lock().end(id, resource, self.now);
    }

    /// Tells the check of I54 if a node is paused.
    pub(super) fn note_pauses(&self) {
        let mut processes = self.nodes.values().flat_map(|node| &node.process);
        if processes.any(Process::is_paused) {
            self.common().shortages.lock().note_pause(self.now);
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
