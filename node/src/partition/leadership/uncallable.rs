//! A leader whose heartbeats arrive, but that its followers cannot call (I31).

use huntlog_raft::NodeId;

use super::state::LeaderState;

impl LeaderState {
    /// Records the leader that this node cannot call, with the cause. The leader is told only if this
    /// node `reaches_quorum`. Otherwise no successor would do better, and leadership would keep moving.
    pub(crate) fn set_uncallable(&self, failure: Option<(NodeId, String)>, reaches_quorum: bool) {
        let leader = failure.as_ref().map(|(leader, _)| *leader);
        self.raft
            .report_uncallable(leader.filter(|_| reaches_quorum));
        *self.uncallable.lock() = failure;
    }

    /// Describes why this node cannot call its current leader, if it cannot.
    pub(super) fn describe_uncallable(&self) -> Option<String> {
        let (leader, cause) = self.uncallable.lock().clone()?;
        (self.raft.state().leader == Some(leader)).then(|| {
            format!(
                "node {} hears leader {leader}, but cannot call it ({cause}): check the firewall of node {leader}, and that packets of the full size (MTU) reach it",
                self.node_id
            )
        })
    }

    /// Hands leadership over if a quorum cannot call this node.
    pub(super) async fn give_up_if_uncallable(&self) {
        let Some(reporting) = self.raft.quorum_that_cannot_call() else {
            return;
        };
        let partition = self.partition.0;
        tracing::warn!(
            partition,
            "a quorum cannot call this leader, so it hands leadership over: check this node's firewall and MTU"
        );
        // This node's own calls work, so it could win the election. It may never hear who has won.
        self.raft.set_elects(false);
        if let Err(error) = self.transfer(&reporting).await {
            tracing::debug!(partition, %error, "no other leader is seen yet");
        }
        self.raft.set_elects(!self.is_drained());
    }
}
