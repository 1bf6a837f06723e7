//! This node's view of the others, from their answers to its hellos.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_machine::{Digest, DigestCheck};
use huntlog_proto::peer;
use huntlog_raft::{NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::membership::committed::CommittedMembership;

/// The nodes that have answered the last hello, and the newest committed membership that any node
/// knows.
#[derive(Default)]
pub(crate) struct Liveness {
    answering: Mutex<BTreeMap<NodeId, Report>>,
    /// The newest known committed membership. A node that is being removed no longer receives the
    /// log of partition 0, so it learns of its removal only through hellos.
    committed: watch::Sender<Option<CommittedMembership>>,
}

#[derive(Default)]
struct Report {
    /// The time since which every answer has said that the node is fit to lead.
    fit_since: Option<Instant>,
    replicas: Vec<peer::ReplicaReport>,
}

impl Liveness {
    pub(super) fn note_hello(&self, answer: &peer::HelloResponse) {
        self.note_membership(answer.roster.clone().map(CommittedMembership::from_proto));
        let mut answering = self.answering.lock();
        let report = answering.entry(NodeId(answer.node_id)).or_default();
        let uptime = Duration::from_millis(answer.uptime_ms);
        let since = report.fit_since.filter(|since| since.elapsed() <= uptime);
        report.fit_since = answer
            .fit_to_lead
            .then(|| since.unwrap_or_else(Instant::now));
        report.replicas.clone_from(&answer.replicas);
    }

    pub(super) fn keep_only(&self, reached: &BTreeSet<NodeId>) {
        self.answering.lock().retain(|id, _| reached.contains(id));
    }

    /// Whether `node` has been fit to lead for at least `time`.
    pub(crate) fn is_fit_for(&self, node: NodeId, time: Duration) -> bool {
        let since = self
            .answering
            .lock()
            .get(&node)
            .and_then(|report| report.fit_since);
        since.is_some_and(|since| since.elapsed() >= time)
    }

    /// Returns the digest that `node` has last reported for `partition`.
    pub(crate) fn digest_of(&self, node: NodeId, partition: PartitionId) -> Option<DigestCheck> {
        let answering = self.answering.lock();
        let replica = answering
            .get(&node)?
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

    /// Returns the committed membership for the answer to a hello.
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
            liveness.note_hello(&peer::HelloResponse {
                node_id: 2,
                fit_to_lead: true,
                uptime_ms,
                ..Default::default()
            });
            assert_eq!(liveness.is_fit_for(NodeId(2), second), is_fit);
            tokio::time::advance(second).await;
        }
    }
}
