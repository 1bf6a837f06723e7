//! The true time, and the checks that compare the nodes' stamps and deletions with it.

use std::mem::take;
use std::time::Duration;

use super::World;
use crate::sim::interpose;
use crate::sim::invariants::Deletions;
use crate::sim::kind::WorldKind;
use crate::sim::random::Random;

/// The time in which a healthy node takes the snapshots that a deletion needs.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

impl World {
    /// Lets seconds, hours or days pass, in which no machine runs. Only wall clocks show them.
    pub(in crate::sim) fn skip_time(&self, random: &mut Random) {
        let unit_seconds = *random.pick(&[5, 3_600, 86_400]);
        let seconds = unit_seconds + random.below(4 * unit_seconds);
        self.trace.line(&format!("world: {seconds} s pass"));
        interpose::skip_time(Duration::from_secs(seconds));
    }

    /// Lets `time` pass while all machines stand still, and then sets their wall clocks right.
    pub(in crate::sim) fn pause_machines(&self, time: Duration) {
        let seconds = time.as_secs();
        self.trace
            .line(&format!("world: all machines stand still for {seconds} s"));
        interpose::skip_time(time);
        for node in self.nodes.values() {
            node.boot.miss(time);
        }
    }

    /// Shows the checker the machines' clocks, before their nodes read them.
    pub(super) fn note_clocks(&mut self) {
        // In the other worlds, three of the nodes can be the only voters.
        let tolerated = match self.setup.kind {
            WorldKind::Timed => (self.nodes.len() - 1) / 2,
            _ => 1,
        };
        let clocks = self.nodes.iter().map(|(id, it)| (*id, it.describe_clock()));
        let believed = self.steps.see(clocks, interpose::true_time_ms());
        self.stamps.see_clocks(believed, tolerated, self.now);
    }

    /// Judges the entries that leaders have appended in this tick: their stamps (I49, I52) and level (I51).
    pub(super) fn judge_new_entries(&mut self) {
        for (id, node) in &self.nodes {
            let entries = node.disk.take_new_entries();
            if let Err(text) = self.served.see(&entries, node.levels.max) {
                self.violations.push(format!("{text}, on node {id}"));
            }
            for entry in entries {
                match self.stamps.see(&entry, node.started) {
                    Ok(applied) => {
                        self.common().coverage.lock().stamps_judged += u64::from(applied)
                    }
                    Err(text) => {
                        let invariant = if self.steps.are_ignored() {
                            "I52"
                        } else {
                            "I49"
                        };
                        (self.violations).push(format!("{invariant}: {text}, on node {id}"));
                    }
                }
            }
        }
    }

    /// Collects the disks' verdicts on the entries that retention has deleted (I47, I50).
    pub(super) fn note_deletions(&mut self) {
        let mut coverage = self.groups[0].shared.coverage.lock();
        for (id, node) in &self.nodes {
            let mut deletions = node.disk.deletions();
            let found = deletions.violations.drain(..);
            self.violations
                .extend(found.map(|text| format!("{text}, on node {id}")));
            coverage.deletions_out_of_order += take(&mut deletions.judged_out_of_order);
            coverage.deletions_misdated += take(&mut deletions.judged_misdated);
            coverage.deletions_by_age += take(&mut deletions.judged_by_age);
        }
    }

    /// Checks that no member keeps many segments that are older than the entries it has deleted (I47).
    pub(in crate::sim) fn judge_order_of_deletions(&mut self) {
        self.await_deletions(Deletions::caught_up);
    }

    /// Waits until `judge` is content with every running node, or else reports what is missing.
    pub(in crate::sim) fn await_deletions(
        &mut self,
        judge: impl Fn(&Deletions) -> Result<(), String>,
    ) {
        let judge_all = |world: &Self| {
            let nodes = world.nodes.iter();
            let mut running = nodes.filter(|(_, node)| node.process.is_some());
            running.try_for_each(|(id, node)| {
                judge(&node.disk.deletions()).map_err(|text| format!("{text}, on node {id}"))
            })
        };
        self.run_until(DELETION_TIMEOUT, |world| judge_all(world).is_ok());
        self.violations.extend(judge_all(self).err());
    }
}
