//! The progress of the other nodes, as this node remembers it while it runs.
//!
//! A starting node asks its peers what they remember of its progress. If its data directory is
//! behind that, the directory is an older copy, and the node refuses to run. Raft tracks its
//! peers' progress only for the current term, so this module keeps a separate record that
//! outlives a change of leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_proto::peer;
use huntlog_raft::{Ballot, LogId, MemberNode, NodeId, PartitionId};
use parking_lot::Mutex;

use crate::partition::Partition;

/// Interval at which a leader notes its followers' progress.
const NOTE_INTERVAL: Duration = Duration::from_millis(100);

/// The remembered progress of one node in one partition.
#[derive(Debug, Clone, Copy, Default)]
struct Remembered {
    /// The last committed entry that the node has acknowledged. No later leader truncates
    /// it.
    log_id: Option<LogId>,
    /// The highest vote that the node is known to have stored.
    vote: Option<Ballot>,
}

impl Remembered {
    fn note_vote(&mut self, vote: Ballot) {
        self.vote = self.vote.max(Some(vote));
    }
}

/// The remembered progress of the other nodes, by partition and node.
#[derive(Default)]
pub(crate) struct PeerMemory {
    known: Mutex<BTreeMap<(PartitionId, NodeId), Remembered>>,
}

impl PeerMemory {
    pub(crate) fn of_node(&self, node: NodeId) -> Vec<peer::Remembered> {
        self.known
            .lock()
            .iter()
            .filter(|((_, id), _)| *id == node)
            .map(|((partition, _), known)| peer::Remembered {
                partition: partition.0,
                log_id: known.log_id.map(|id| peer::LogId {
                    leader_id: leader_id(id.term, id.node_id),
                    index: id.index,
                }),
                vote: known.vote.map(|vote| peer::BallotVote {
                    leader_id: leader_id(vote.term, vote.node_id),
                    committed: vote.committed,
                }),
            })
            .collect()
    }

    /// Forgets nodes that are no longer members of `partition`.
    pub(super) fn keep_only(&self, partition: PartitionId, members: &BTreeMap<NodeId, MemberNode>) {
        self.known
            .lock()
            .retain(|(of, id), _| *of != partition || members.contains_key(id));
    }

    fn note(&self, partition: &Partition) {
        let progress = partition.raft().progress();
        let vote = progress.vote;
        let mut known = self.known.lock();
        // A leader has stored its own vote before it leads.
        if vote.committed {
            let leader = known.entry((partition.id(), vote.node_id)).or_default();
            leader.note_vote(vote);
        }
        for (node, member) in progress.members.iter().flatten() {
            let Some(matched) = member.matched else {
                continue;
            };
            let known = known.entry((partition.id(), *node)).or_default();
            // A node that acknowledged this leader's entries has stored this leader's vote.
            known.note_vote(vote);
            let certain = progress.committed.map(|committed| committed.min(matched));
            known.log_id = known.log_id.max(certain);
        }
    }
}

fn leader_id(term: u64, node_id: NodeId) -> Option<peer::LeaderId> {
    Some(peer::LeaderId {
        term,
        node_id: node_id.0,
    })
}

/// Notes the progress of the members of `partition`, periodically and on every change.
pub(crate) async fn remember_peers(partition: Arc<Partition>, memory: Arc<PeerMemory>) {
    let mut raft = partition.raft().watch();
    let mut rounds = partition.replica().rounds(NOTE_INTERVAL);
    loop {
        let noted = partition.raft().progress().vote;
        memory.note(&partition);
        // A follower notes only the vote, so it polls only until the vote is on disk.
        let state = raft.state();
        let progresses = state.leads() || noted != state.vote;
        tokio::select! {
            changed = raft.changed() => if changed.is_err() { return },
            _ = rounds.tick(), if progresses => {}
        }
    }
}
