//! The world's own checks and counts during a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_machine::LOWEST_SERVED_LEVEL;
use huntlog_planted::meters::MESSAGES_SPLIT;

use super::{Group, World};
use crate::sim::disk::Remains;
use crate::sim::invariants::{
    Explained, Known, REFUSAL_COUNTS, bounded, damage_reported, lease_kept, not_needed,
};
use crate::sim::node::Counted;
use crate::sim::request_faults::RequestFaultInjector;
use crate::sim::trace::{LOG_IS_CUT, OFFER_IS_TAKEN, PORT_IS_CLOSED};

/// The interval between checks of the disks, and of the nodes' metrics against their limits.
pub(super) const JUDGE: Duration = Duration::from_millis(2_500);
/// The interval between checks of the disks while a disk is slow.
const JUDGE_SLOW: Duration = Duration::from_millis(400);

impl World {
    /// Checks newly acknowledged entries against the disks, from time to time. The checks
    /// are more frequent while a disk is slow, because that is when a missing sync shows.
    pub(super) fn judge_acknowledged(&mut self) {
        let acknowledged = self.groups.iter().map(Group::acknowledged).sum();
        if std::mem::replace(&mut self.judged.0, acknowledged) == acknowledged {
            return;
        }
        let slow = self.nodes.values().any(|node| node.disk.is_slow());
        if self.now >= self.judged.1 + if slow { JUDGE_SLOW } else { JUDGE } {
            self.judged.1 = self.now;
            self.hold_against_disks();
        }
    }

    /// Checks every partition against the disks. Idle partitions are included, because writes to
    /// other partitions must not make them lose data.
    fn hold_against_disks(&mut self) {
        let remains = self.open_remains();
        for group in &mut self.groups {
            let judged = group.hold_against_disks(&remains, &self.setup);
            group.shared.judged(judged);
        }
    }

    /// Opens the data that would survive on each node's disk if the power were cut now.
    fn open_remains(&mut self) -> BTreeMap<u64, Remains> {
        let mut all = BTreeMap::new();
        for (id, node) in &self.nodes {
            match node.disk.remains() {
                Ok(remains) => {
                    all.insert(*id, remains);
                }
                Err(error) => self.violations.push(format!(
                    "I12: what a power cut would leave of node {id} is refused: {error}"
                )),
            }
        }
        all
    }

    /// Checks that no group needs the node `id`, which has just exited after its removal.
    pub(super) fn judge_retirement(&mut self, id: u64) {
        let remains = self.open_remains();
        for Group { shared, .. } in &self.groups {
            let newest = remains
                .values()
                .max_by_key(|disk| disk.last_entry(shared.partition));
            if let Some(membership) = newest.and_then(|disk| disk.membership(shared.partition)) {
                shared.coverage.lock().removals_judged += 1;
                shared.judged(not_needed(id, &membership));
            }
        }
    }

    /// Checks I1 (a quorum has synced every acknowledged entry) at the end of a run, for all
    /// partitions.
    pub(in crate::sim) fn judge_disks(&mut self) {
        self.hold_against_disks();
        for group in &mut self.groups {
            let judged = group.judge_disks();
            group.shared.seen.lock().violations.extend(judged);
        }
    }

    /// Increments a coverage counter if the partitions currently have different leaders.
    pub(super) fn note_leaders(&self) {
        let leaders = self.groups.iter().filter_map(Group::leader);
        let apart = leaders.collect::<BTreeSet<u64>>().len() > 1;
        self.common().coverage.lock().leaders_apart += u64::from(apart);
    }

    /// Checks the nodes' metrics against their limits.
    pub(in crate::sim) fn judge_bounds(&mut self) {
        for (id, node) in &self.nodes {
            let metrics = node.handle.as_ref().map(|handle| handle.metrics.encode());
            match metrics.map(|text| bounded(*id, &text, &self.setup.limits)) {
                None => {}
                Some(Ok(judged)) => {
                    self.common().coverage.lock().bounds_judged += u64::from(judged);
                }
                Some(Err(violation)) => self.violations.push(violation),
            }
        }
    }

    /// Checks that every error in the hosts' logs, and every election within a lease, follows from a
    /// fault.
    pub(super) fn judge_errors(&mut self) {
        for line in self.trace.take_early_elections() {
            let kept = lease_kept(&line, |port| self.net.refused_at(port, REFUSAL_COUNTS));
            self.violations.extend(kept.err());
        }
        for (host, text) in self.trace.take_errors() {
            // A release that is too old is told so by the nodes that are upgraded before it.
            let machine = self.nodes.get(&host);
            if machine.is_some_and(|node| node.levels.max < LOWEST_SERVED_LEVEL)
                && text.contains("the sender's release lacks feature level")
            {
                continue;
            }
            match damage_reported(&text, &self.known(host)) {
                Ok(Explained::Disk) => {}
                Ok(Explained::Removed) => {
                    self.reported_removed.insert(host);
                }
                Err(text) => self
                    .violations
                    .push(format!("an error in the log of host {host}: {text}")),
            }
        }
    }

    /// Returns the facts needed to decide whether an error of the node `id` is expected.
    pub(super) fn known(&self, id: u64) -> Known {
        let machine = self.nodes.get(&id);
        Known {
            node: id,
            sync_failed: machine
                .is_some_and(|node| node.disk.syncs_failed() > node.syncs_failed_before),
            down: machine.is_some_and(|node| node.disk.is_down() || node.process.is_none()),
            removal_asked: self.operator().state.lock().removals.contains(&id),
        }
    }

    /// Checks that a node is absent from the final list of members if it was told of its
    /// removal.
    pub(in crate::sim) fn judge_removed(&mut self) {
        let members = self.common().seen.lock().members().unwrap_or_default();
        for id in members
            .iter()
            .filter(|id| self.reported_removed.contains(id))
        {
            self.violations.push(format!(
                "I12: node {id} was told that it is no member, and it is one"
            ));
        }
    }

    /// Checks that sessions were forgotten only when idle for long enough.
    pub(in crate::sim) fn judge_sessions(&mut self) {
        let idle_ms = self.setup.forgotten_after_ms();
        for Group { shared, .. } in &self.groups {
            let (judged, violations) = shared.seen.lock().sessions.judge(idle_ms);
            shared.coverage.lock().forgettings_judged += judged;
            shared.seen.lock().violations.extend(violations);
        }
    }

    /// Saves the counters of a node's process, which are lost when it ends.
    pub(super) fn keep_counts(&mut self, id: u64) {
        let Some(handle) = self
            .nodes
            .get(&id)
            .and_then(|machine| machine.handle.as_ref())
        else {
            return;
        };
        let counted = Counted::of(&handle.metrics.encode());
        let mut coverage = self.common().coverage.lock();
        coverage.snapshots_installed += counted.snapshots_installed;
        coverage.snapshots_taken += counted.snapshots_built;
        coverage.duplicates_proposed += counted.duplicates;
        coverage.leaders_balanced += counted.leaders_balanced;
    }

    /// Saves the counters of everything that still runs. Must be called once, at the end.
    pub(in crate::sim) fn keep_all_counts(&mut self) {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.keep_counts(id);
        }
        let net = self.net.counts();
        let middle = self.common().way.request_faults.as_ref();
        let done = middle.map(RequestFaultInjector::done).unwrap_or_default();
        let disks: Vec<_> = self.nodes.values().map(|node| node.disk.counts()).collect();
        let mut coverage = self.common().coverage.lock();
        for Group { shared, .. } in &self.groups {
            let seen = shared.seen.lock();
            coverage.leader_changes += seen.leaders.leaderships().saturating_sub(1);
            coverage.states_compared += seen.states.compared();
        }
        coverage.successions = self.trace.seen("the leader's connection broke");
        coverage.early_elections = self.trace.seen(PORT_IS_CLOSED);
        coverage.worlds_partitioned = u64::from(self.groups.len() > 1);
        coverage.messages_cut =
            middle.map_or(0, |request_faults| request_faults.middlebox.dropped());
        coverage.requests_repeated = done.repeated;
        coverage.requests_delayed = done.delayed;
        coverage.requests_lost = done.lost;
        coverage.offers_taken = self.trace.seen(OFFER_IS_TAKEN);
        coverage.messages_split = MESSAGES_SPLIT.total() as u64;
        coverage.log_truncated = self.trace.seen(LOG_IS_CUT);
        coverage.segments_lost = net.lost;
        coverage.segments_stalled = net.stalled;
        coverage.segments_late = net.late;
        coverage.connections_reset = net.reset;
        coverage.torn_tails = disks.iter().map(|disk| disk.torn_tails).sum();
        coverage.frames_rewritten = disks.iter().map(|disk| disk.frames_rewritten).sum();
    }
}
