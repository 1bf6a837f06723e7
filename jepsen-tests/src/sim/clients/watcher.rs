//! The watcher polls the status of every node. It records the leaders, and
//! checks that nodes that have applied the same log have the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::{GetPlacementResponse, GetStatusResponse, PartitionStatus, Role};
use parking_lot::Mutex;

use super::{Phase, Program, Shared, millis};
use crate::sim::invariants::{
    LeadersRise, LevelsRise, NeverBack, NodeReport, Remembered, SameState, covered,
};
use crate::sim::random::Random;

const PACE: Duration = Duration::from_millis(100);

/// Everything seen of the nodes so far.
#[derive(Debug, Default)]
pub(in crate::sim) struct Seen {
    /// The node that last reported itself as leader.
    pub(in crate::sim) leader: Option<u64>,
    pub(in crate::sim) leaders: LeadersRise,
    pub(in crate::sim) states: SameState,
    pub(in crate::sim) levels: LevelsRise,
    pub(in crate::sim) sessions: Remembered,
    pub(in crate::sim) replicas: NeverBack,
    /// The latest placement that the leader has reported; only in partition 0 of a placed world.
    pub(in crate::sim) placement: Option<GetPlacementResponse>,
    /// Every set of voters that a node has reported.
    pub(in crate::sim) voters: BTreeSet<BTreeSet<u64>>,
    /// The latest status of each node that serves the partition.
    pub(in crate::sim) nodes: BTreeMap<u64, PartitionStatus>,
    /// The number of the latest request that each node has answered.
    answered: BTreeMap<u64, u64>,
    pub(in crate::sim) violations: Vec<String>,
}

impl Seen {
    /// Records the answer of `node` to the request `number`. Ignores an answer that arrives
    /// after the answer to a later request, because it is out of date.
    fn note(&mut self, node: u64, number: u64, status: Option<PartitionStatus>) {
        let latest = self.answered.entry(node).or_default();
        if number <= *latest {
            return;
        }
        *latest = number;
        let Some(status) = status else {
            self.nodes.remove(&node);
            return;
        };
        let synced = status.committed_log_index.min(status.durable_log_index);
        self.replicas.reported(node, synced);
        let report = NodeReport {
            node,
            term: status.term,
            leader: status.leader_id,
            applied: status.digest_log_index,
            digest: status.digest.to_vec(),
            level: status.feature_level,
        };
        let voters = status.members.iter().filter(|member| member.voter);
        let voters: BTreeSet<u64> = voters.map(|member| member.node_id).collect();
        if !voters.is_empty() {
            self.voters.insert(voters);
        }
        if status.role() == Role::Leader {
            self.leader = Some(node);
        }
        if let Some(time) = &status.log_time {
            self.sessions.time(status.applied_log_index, millis(time));
        }
        let covered = match status.ready {
            true => covered(node, status.first_log_index, status.snapshot_log_index),
            false => Ok(()),
        };
        let judged = [
            self.leaders.see(&report),
            self.states.see(&report),
            self.levels.see(&report),
            covered,
        ];
        self.violations
            .extend(judged.into_iter().filter_map(Result::err));
        self.nodes.insert(node, status);
    }

    /// Summarizes the nodes' statuses, for messages.
    pub(in crate::sim) fn brief(&self) -> Vec<String> {
        let brief = |(id, status): (&u64, &PartitionStatus)| {
            format!(
                "{id}: {} term {} leader {} applied {} of {} ready {} members {}",
                status.role().as_str_name(),
                status.term,
                status.leader_id,
                status.applied_log_index,
                status.last_log_index,
                status.ready,
                status.members.len()
            )
        };
        self.nodes.iter().map(brief).collect()
    }

    /// Returns the end of the log, as the most advanced node sees it.
    pub(in crate::sim) fn end_offset(&self) -> u64 {
        let ends = self.nodes.values().map(|status| status.end_offset);
        ends.max().unwrap_or_default()
    }

    /// Returns the members as the most advanced node sees them, or `None` if no node has
    /// answered.
    pub(in crate::sim) fn members(&self) -> Option<Vec<u64>> {
        Some(self.roster()?.into_keys().collect())
    }

    /// Does the same as [`Self::members`], and also returns whether each member is a voter.
    pub(in crate::sim) fn roster(&self) -> Option<BTreeMap<u64, bool>> {
        let furthest = self
            .nodes
            .values()
            .max_by_key(|status| (status.applied_log_index, status.term))?;
        let members = furthest.members.iter();
        Some(
            members
                .map(|member| (member.node_id, member.voter))
                .collect(),
        )
    }

    /// Returns whether all `nodes` are ready, agree on a leader among them, and have
    /// applied the same log, at least up to the index `acknowledged`.
    pub(in crate::sim) fn settled(&self, nodes: &[u64], acknowledged: u64) -> bool {
        let statuses: Vec<&PartitionStatus> =
            nodes.iter().filter_map(|id| self.nodes.get(id)).collect();
        let Some(first) = statuses.first() else {
            return false;
        };
        statuses.len() == nodes.len()
            && nodes.contains(&first.leader_id)
            && statuses.iter().all(|status| {
                status.ready
                    && status.applied_log_index >= acknowledged
                    && status.leader_id == first.leader_id
                    && status.applied_log_index == first.applied_log_index
                    && !status.digest.is_empty()
                    && status.digest == first.digest
            })
    }
}

pub(in crate::sim) struct Watcher {
    pub(in crate::sim) groups: Vec<Shared>,
    pub(in crate::sim) random: Mutex<Random>,
    /// The number of the next request, counted across restarts of the process.
    pub(in crate::sim) questions: AtomicU64,
}

impl Watcher {
    fn note_status(&self, node: u64, number: u64, status: GetStatusResponse) {
        for status in status.partitions {
            let group = &self.groups[status.partition as usize];
            group.seen.lock().note(node, number, Some(status));
        }
        // This affects only the partitions that the status does not list.
        for group in self.groups.iter().filter(|group| group.kind.is_placed()) {
            group.seen.lock().note(node, number, None);
        }
        // No simulated fault makes replicas diverge, so every quarantine is a violation.
        for stopped in status.quarantined {
            let what = format!(
                "I7: node {node} has quarantined its replica: {}",
                stopped.reason
            );
            let violations = &mut self.groups[stopped.partition as usize]
                .seen
                .lock()
                .violations;
            if !violations.contains(&what) {
                violations.push(what);
            }
        }
    }
}

impl Program for Watcher {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut clients = BTreeMap::new();
            loop {
                let number = self.questions.fetch_add(1, Ordering::Relaxed);
                let members = shared.members.lock().clone();
                for node in members {
                    let client = clients
                        .entry(node)
                        .or_insert_with(|| shared.connect(ip, Some(node), &mut self.random.lock()))
                        .clone();
                    let this = self.clone();
                    tokio::spawn(async move {
                        let asked = tokio::time::timeout(PACE * 2, client.status());
                        if let Ok(Ok(status)) = asked.await {
                            this.note_status(node, number, status);
                        }
                        let first = &this.groups[0];
                        if first.kind.is_placed() && first.seen.lock().leader == Some(node) {
                            let asked = tokio::time::timeout(PACE, client.placement()).await;
                            first.seen.lock().placement = asked.ok().and_then(Result::ok);
                        }
                    });
                }
                tokio::time::sleep(PACE).await;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn is_workload(&self) -> bool {
        false
    }

    fn name(&self) -> String {
        "watcher".to_owned()
    }
}
