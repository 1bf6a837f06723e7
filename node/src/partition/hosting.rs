//! Whether a replica serves, and where its partition is if it does not.
//!
//! Every node runs Raft for every partition. With placement, a replica in which the node does not
//! vote is dormant: it serves no client and starts no election. It keeps its log and responds to
//! its peers, so a return is an ordinary catch-up, and a voter that is still needed always votes
//! (I26). Its state is unloaded from memory until then.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::BoxFuture;
use huntlog_raft::{MemberNode, NodeId, RaftWatch};
use tokio::sync::watch;

use super::Partition;
use crate::limits;

/// The nodes that serve a partition whose replica here is dormant.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Elsewhere {
    /// The leader, as last reported.
    pub leader: Option<(NodeId, MemberNode)>,
    /// The voter to read from: the leader, unless only others are reachable.
    pub reader: Option<(NodeId, MemberNode)>,
    /// The feature level in force there.
    pub level: u32,
}

/// The number of a node's partitions, which grows with each pool. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct PartitionTotal(Arc<AtomicU32>);

impl PartitionTotal {
    pub(super) fn new(total: u32) -> Self {
        Self(Arc::new(total.into()))
    }

    pub(super) fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, total: u32) {
        self.0.store(total, Ordering::Relaxed);
    }

    pub(super) fn is_several(&self) -> bool {
        self.get() > 1
    }
}

impl Partition {
    pub(crate) fn is_dormant(&self) -> bool {
        self.replica.is_dormant()
    }

    /// Returns the nodes that serve the partition, if this replica is dormant.
    pub(crate) fn elsewhere(&self) -> Option<Elsewhere> {
        self.replica.elsewhere.borrow().clone()
    }

    /// Makes the replica dormant, or with `None` lets it serve. Returns whether that is a change.
    pub(crate) fn set_elsewhere(&self, elsewhere: Option<Elsewhere>) -> bool {
        let has_changed = self.is_dormant() != elsewhere.is_some();
        if planted!(DormantReplicaErased) && has_changed && elsewhere.is_some() {
            let log = self.replica.log();
            let erased = log
                .vote()
                .map(|vote| huntlog_storage::Vote { term: 0, ..vote });
            erased.inspect(|vote| log.save_vote(*vote, Box::new(drop)));
        }
        self.replica.elsewhere.send_if_modified(|known| {
            let differs = *known != elsewhere;
            *known = elsewhere;
            differs
        });
        has_changed
    }

    /// Frees the memory of this dormant replica. Returns false if it needs a snapshot first.
    pub(crate) async fn unload(&self) -> bool {
        let unloaded = self.raft.loader().unload().await;
        match &unloaded {
            Ok(true) => {
                self.replica.tail().reset(self.replica.tail().mark());
                tracing::info!(partition = self.id.0, "a dormant replica is unloaded");
            }
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(partition = self.id.0, %error, "a dormant replica stays in memory");
            }
        }
        unloaded.unwrap_or(false)
    }

    pub(crate) fn watch_hosting(&self) -> watch::Receiver<Option<Elsewhere>> {
        self.replica.elsewhere.subscribe()
    }

    pub(crate) async fn until_dormant(&self) {
        // The sender is part of this partition, so the wait cannot fail.
        let _ = self.watch_hosting().wait_for(Option::is_some).await;
    }

    /// Returns the leader, as this node knows it from Raft or from reports.
    pub(crate) fn leader_id(&self) -> Option<NodeId> {
        self.watch_leader().leader()
    }

    pub(crate) fn watch_leader(&self) -> LeaderWatch {
        LeaderWatch {
            raft: self.raft.watch(),
            hosting: self.watch_hosting(),
        }
    }

    /// Waits until a node other than `leader` leads. Then waits another
    /// [`limits::DEPOSED_RESPONSE_GRACE`], so that the old leader's last responses can arrive.
    pub(crate) fn deposed(&self, leader: NodeId) -> BoxFuture<'static, ()> {
        let mut leaders = self.watch_leader();
        Box::pin(async move {
            loop {
                leaders.other_than(Some(leader)).await;
                tokio::time::sleep(limits::DEPOSED_RESPONSE_GRACE).await;
                // The old leader may have been elected again.
                if leaders.leader().is_some_and(|next| next != leader) {
                    return;
                }
            }
        })
    }
}

/// A watch of a partition's leader, whether the replica here serves or not.
pub(crate) struct LeaderWatch {
    raft: RaftWatch,
    hosting: watch::Receiver<Option<Elsewhere>>,
}

impl LeaderWatch {
    pub(crate) fn leader(&self) -> Option<NodeId> {
        match &*self.hosting.borrow() {
            Some(elsewhere) => elsewhere.leader.as_ref().map(|(id, _)| *id),
            None => self.raft.state().leader,
        }
    }

    /// Waits until a node other than `known` leads. Never returns once Raft has stopped.
    pub(crate) async fn other_than(&mut self, known: Option<NodeId>) {
        while self.leader().is_none_or(|id| Some(id) == known) {
            let is_running = tokio::select! {
                changed = self.raft.changed() => changed.is_ok(),
                changed = self.hosting.changed() => changed.is_ok(),
            };
            if !is_running {
                std::future::pending::<()>().await;
            }
        }
    }
}
