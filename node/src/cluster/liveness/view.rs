//! This node's view of the others, from their responses to its hellos.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::{Digest, DigestCheck};
use huntlog_proto::peer;
use huntlog_raft::{Members, NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::leaders::LeaderReport;
use crate::cluster::roster::committed::CommittedMembership;
use crate::cluster::roster::table::Table;
use crate::limits;

/// Each member's last report, and the newest committed membership that any node knows.
#[derive(Default)]
pub(crate) struct Liveness {
    reports: Mutex<BTreeMap<NodeId, Report>>,
    /// The newest known committed membership. A node that is being removed no longer receives the
    /// log of partition 0, so it learns of its removal only through hellos.
    committed: watch::Sender<Option<CommittedMembership>>,
    /// The hello rounds in a row that each silent node has missed.
    missed: Mutex<BTreeMap<NodeId, u32>>,
    /// With placement, the newest report of each partition's leader.
    leaders: Mutex<BTreeMap<PartitionId, LeaderReport>>,
    /// Notified when the members, a report, or the nodes that respond have changed.
    news: watch::Sender<()>,
}

struct Report {
    hello: Arc<peer::HelloResponse>,
    asked: Instant,
    /// Whether the node has responded in the last round.
    is_current: bool,
    /// The time since which every response has said that the node is fit to lead.
    fit_since: Option<Instant>,
}

impl Liveness {
    /// Records the response to a hello that was sent at `asked`, unless a later one has overtaken it.
    pub(super) fn note_hello(&self, response: &peer::HelloResponse, asked: Instant) {
        self.note_membership(response.roster.clone().map(CommittedMembership::from_proto));
        self.note_reports(&response.leaders);
        let (id, mut reports) = (NodeId(response.node_id), self.reports.lock());
        let last = reports.get(&id);
        if last.is_some_and(|it| it.asked > asked) {
            return;
        }
        let uptime = Duration::from_millis(response.uptime_ms);
        let since = last.and_then(|it| it.fit_since.filter(|since| since.elapsed() <= uptime));
        let report = Report {
            hello: Arc::new(response.clone()),
            asked,
            is_current: true,
            fit_since: (response.fit_to_lead).then(|| since.unwrap_or_else(Instant::now)),
        };
        reports.insert(id, report);
    }

    /// Ends a round of hellos, which the `silent` members have missed. Only rounds that reach a quorum
    /// count: a node that is cut off or paused itself must not take the others for dead (I30).
    pub(super) fn end_round(
        &self,
        silent: &BTreeSet<NodeId>,
        reached: &BTreeSet<NodeId>,
        has_quorum: bool,
    ) {
        self.reports.lock().retain(|id, report| {
            if silent.contains(id) {
                (report.is_current, report.fit_since) = (false, None);
            }
            // A member that has joined during the round is in neither set.
            silent.contains(id)
                || reached.contains(id)
                || report.asked.elapsed() < limits::PLACEMENT_SILENCE_MAX
        });
        let mut missed = self.missed.lock();
        let rounds = |id| {
            missed
                .get(id)
                .filter(|_| has_quorum)
                .map_or(0, |it| it.saturating_add(1))
        };
        *missed = silent.iter().map(|id| (*id, rounds(id))).collect();
        self.news.send_replace(());
    }

    /// Returns for how long `node` has been silent at least; `None` if it has responded in the last
    /// round.
    pub(in crate::cluster) fn silence_of(&self, node: NodeId) -> Option<Duration> {
        let rounds = self.missed.lock().get(&node).copied();
        rounds.map(|rounds| limits::CLOCK_EXCHANGE_INTERVAL * rounds)
    }

    pub(in crate::cluster) fn is_responding(&self, node: NodeId) -> bool {
        self.reports
            .lock()
            .get(&node)
            .is_some_and(|it| it.is_current)
    }

    /// Returns the last response of `node`, however old it is.
    pub(in crate::cluster) fn last_report(&self, node: NodeId) -> Option<Arc<peer::HelloResponse>> {
        Some(self.reports.lock().get(&node)?.hello.clone())
    }

    fn current_report(&self, node: NodeId) -> Option<Arc<peer::HelloResponse>> {
        self.last_report(node).filter(|_| self.is_responding(node))
    }

    /// Returns whether `node` responds, and serves `partition`.
    pub(in crate::cluster) fn serves(&self, node: NodeId, partition: PartitionId) -> bool {
        let report = self.current_report(node);
        report.is_some_and(|report| report.levels.iter().any(|it| it.partition == partition.0))
    }

    /// Keeps `report` if it is newer than the known one, and returns whether it is.
    pub(in crate::cluster) fn note_report(
        &self,
        partition: PartitionId,
        report: LeaderReport,
    ) -> bool {
        let mut leaders = self.leaders.lock();
        let is_newer = Some(&report) > leaders.get(&partition);
        if is_newer {
            leaders.insert(partition, report);
            self.news.send_replace(());
        }
        is_newer
    }

    pub(crate) fn note_reports(&self, reports: &[peer::LeaderReport]) {
        for (partition, report) in reports.iter().filter_map(LeaderReport::from_proto) {
            self.note_report(partition, report);
        }
    }

    pub(crate) fn report_of(&self, partition: PartitionId) -> Option<LeaderReport> {
        self.leaders.lock().get(&partition).cloned()
    }

    /// Returns the leaders' reports for the response to a hello.
    pub(crate) fn reports_to_pass_on(&self) -> Vec<peer::LeaderReport> {
        self.leaders
            .lock()
            .iter()
            .map(|(id, report)| report.to_proto(*id))
            .collect()
    }

    pub(crate) fn watch_news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// Returns the newest committed members of partition 0, if placement is on.
    pub(in crate::cluster) fn placed_members(&self) -> Option<Members> {
        let committed = self.committed.borrow();
        committed
            .as_ref()
            .map(|it| &it.members)
            .filter(|it| it.is_placed())
            .cloned()
    }

    /// Returns the number of replicas of each partition; 0 without placement.
    pub(crate) fn placement_replicas(&self) -> u32 {
        self.placed_members()
            .as_ref()
            .and_then(Table::of)
            .map_or(0, |it| it.replicas)
    }

    pub(in crate::cluster) async fn until_placed(&self) {
        let is_placed =
            |it: &Option<CommittedMembership>| it.as_ref().is_some_and(|it| it.members.is_placed());
        // The sender is part of this, so the wait cannot fail.
        let _ = self.committed.subscribe().wait_for(is_placed).await;
    }

    /// Whether `node` has been fit to lead for at least `time`.
    pub(crate) fn is_fit_for(&self, node: NodeId, time: Duration) -> bool {
        let since = self
            .reports
            .lock()
            .get(&node)
            .and_then(|report| report.fit_since);
        since.is_some_and(|since| since.elapsed() >= time)
    }

    /// Returns the digest that `node` has last reported for `partition`.
    pub(crate) fn digest_of(&self, node: NodeId, partition: PartitionId) -> Option<DigestCheck> {
        let report = self.current_report(node)?;
        let replica = report
            .replicas
            .iter()
            .find(|it| it.partition == partition.0)?;
        Some(DigestCheck {
            index: replica.applied_log_index,
            digest: Digest((*replica.digest).try_into().ok()?),
        })
    }

    /// Keeps `committed`, if it is newer than the known one.
    pub(in crate::cluster) fn note_membership(&self, committed: Option<CommittedMembership>) {
        let index = |committed: &Option<CommittedMembership>| {
            committed.as_ref().map(|committed| committed.log_index)
        };
        self.committed.send_if_modified(|known| {
            let is_newer = index(&committed) > index(known);
            if is_newer {
                *known = committed;
                self.news.send_replace(());
            }
            is_newer
        });
    }

    pub(in crate::cluster) fn committed(&self) -> Option<CommittedMembership> {
        self.committed.borrow().clone()
    }

    pub(in crate::cluster) fn watch_roster(&self) -> watch::Receiver<Option<CommittedMembership>> {
        self.committed.subscribe()
    }

    /// Returns the committed membership for the response to a hello.
    pub(crate) fn membership_to_report(&self) -> Option<peer::Roster> {
        self.committed
            .borrow()
            .as_ref()
            .map(CommittedMembership::to_proto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_restart_between_two_hellos_begins_the_cool_down_anew() {
        let (liveness, second) = (Liveness::default(), Duration::from_secs(1));
        for (uptime_ms, is_fit) in [(5_000, false), (6_000, true), (300, false), (1_300, true)] {
            let hello = peer::HelloResponse {
                node_id: 2,
                fit_to_lead: true,
                uptime_ms,
                ..Default::default()
            };
            liveness.note_hello(&hello, Instant::now());
            assert_eq!(liveness.is_fit_for(NodeId(2), second), is_fit);
            tokio::time::advance(second).await;
        }
    }

    /// I30.
    #[test]
    fn silence_counts_only_while_this_node_reaches_a_quorum() {
        let (liveness, silent) = (Liveness::default(), BTreeSet::from([NodeId(2)]));
        let after = |rounds, has_quorum| {
            (0..rounds).for_each(|_| liveness.end_round(&silent, &BTreeSet::new(), has_quorum));
            liveness.silence_of(NodeId(2)).map(|it| it.as_secs())
        };
        assert_eq!(after(4, true), Some(3));
        assert_eq!(after(600, false), Some(0));
        assert_eq!(after(1, true), Some(1));
        liveness.end_round(&BTreeSet::new(), &silent, true);
        assert_eq!(liveness.silence_of(NodeId(2)), None);
    }
}
