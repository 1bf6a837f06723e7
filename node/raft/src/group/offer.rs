//! A snapshot for a follower that cannot apply the entries before it.
//!
//! openraft sends a snapshot only in place of purged entries, but Raft allows one at any time. A
//! follower ignores one that is not ahead of it, and afterwards skips the entries that it covers.

use huntlog_ids::NodeId;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;

use super::RaftGroup;
use crate::blocking::spawn_blocking;

impl RaftGroup {
    /// Sends the newest snapshot to the member `target`, if this node leads. The member may refuse it.
    pub async fn offer_snapshot(&self, target: NodeId) {
        let source = self.snapshots.clone();
        let Ok(Some(snapshot)) = spawn_blocking(move || source.newest()).await else {
            return;
        };
        // The vote is read second, so that the snapshot has no entry of a later leader.
        let metrics = self.raft.metrics().borrow_watched().clone();
        let leads = metrics.state == ServerState::Leader;
        let is_own = metrics.vote.leader_id.node_id == self.node_id;
        let node = metrics.membership_config.get_node(&target);
        let Some(node) = node.filter(|_| leads && is_own) else {
            return;
        };
        let partition = self.network.partition.0;
        let peer = target.0;
        let offered = self.network.offer(target, node, metrics.vote, snapshot);
        match offered.await {
            Ok(()) => tracing::info!(partition, peer, "a peer has taken the offered snapshot"),
            Err(status) => {
                let reason = status.message();
                tracing::debug!(partition, peer, reason, "a peer has declined a snapshot");
            }
        }
    }
}
