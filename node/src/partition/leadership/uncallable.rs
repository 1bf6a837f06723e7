//! A leader whose heartbeats arrive, but that its followers cannot call (I31).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use huntlog_proto::peer::{self, peer_service_client::PeerServiceClient};
use huntlog_raft::{MemberNode, NodeId, PROTOCOL_VERSION, Peers, Purpose, describe_failure};
use tonic::transport::{Channel, Error};

use super::state::LeaderState;
use crate::limits;

/// Tests that this node can call the member `id`, also with packets of the full size. Prefer a new
/// connection: most firewalls pass those that are open, and a lost packet would block a shared one.
///
/// # Errors
/// The cause, in words.
pub(crate) async fn test_call(
    peers: &Peers,
    connect: fn(&Peers, Option<NodeId>, &str, Purpose) -> Result<Channel, Error>,
    id: NodeId,
    node: &MemberNode,
    timeout: Duration,
) -> Result<(), String> {
    let address = &node.peer_address;
    let channel = connect(peers, Some(id), address, Purpose::Forward);
    let mut client = PeerServiceClient::new(channel.map_err(|error| error.to_string())?);
    let request = peer::HelloRequest {
        protocol_version: PROTOCOL_VERSION,
        node_id: peers.identity().node_id.0,
        padding: vec![0; limits::HELLO_PADDING_BYTES].into(),
        ..peer::HelloRequest::default()
    };
    let status = match tokio::time::timeout(timeout, client.hello(request)).await {
        Ok(Ok(response)) if response.get_ref().node_uuid == node.uuid => return Ok(()),
        Ok(Ok(_)) => tonic::Status::unavailable("another node responds"),
        Ok(Err(status)) => status,
        Err(_) => tonic::Status::deadline_exceeded("no response"),
    };
    Err(describe_failure(address, &status))
}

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
                "node {} hears leader {leader}, but cannot call it ({cause}): check the firewalls of both nodes, and that packets of the full size (MTU) pass between them",
                self.node_id
            )
        })
    }

    /// Hands leadership over if a quorum cannot call this node.
    pub(super) async fn give_up_if_uncallable(&self, peers: &Peers) {
        let Some(reporting) = self.raft.quorum_that_cannot_call() else {
            return;
        };
        let partition = self.partition.0;
        tracing::warn!(
            partition,
            "a quorum cannot call this leader, so it hands leadership over: check this node's firewall and MTU"
        );
        // Two nodes with this fault must not pass leadership back and forth.
        let (state, limit) = (self.raft.state(), self.timings.quorum_timeout() / 2);
        let tests = reporting.iter().map(async |id| {
            let tested = test_call(peers, Peers::new_channel, *id, state.node(*id)?, limit);
            tested.await.is_ok().then_some(*id)
        });
        let callable = BTreeSet::from_iter(join_all(tests).await.into_iter().flatten());
        let callable = Some(callable).filter(|nodes| !nodes.is_empty());
        // This node's own calls work, so it could win the election. It may never hear who has won.
        self.raft.set_elects(false);
        if let Err(error) = self.transfer(&callable.unwrap_or(reporting)).await {
            tracing::debug!(partition, %error, "no other leader is seen yet");
        }
        self.raft.set_elects(self.is_candidate());
    }
}
