//! An election that does not wait for the lease of a leader whose process has ended (I40).
//!
//! openraft has no call for that. But voters disregard the lease in a leadership transfer, so the
//! candidate transfers the leadership to itself, once a quorum has found the leader's port closed.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use huntlog_ids::NodeId;
use huntlog_proto::peer;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{TransferLeaderRequest, VoteRequest};

use super::RaftGroup;
use crate::peer_wire::{vote_request_to_proto, vote_response_from_proto};
use crate::peers::Purpose;
use crate::proposal::{Stopped, stopped};
use crate::types::{Ballot, MemberNode, Vote, ballot, raft_log_id};

impl RaftGroup {
    /// Starts an election if a quorum of the voters, with this node among them, follow `leader`,
    /// find that its port refuses connections, and have no newer log. Returns whether it did.
    pub async fn succeed_dead_leader(&self, leader: &Ballot) -> Result<bool, Stopped> {
        let (vote, stored) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.membership_config.clone())
        };
        let own = &self.peer_raft;
        if ballot(&vote) != *leader || !self.may_stand() || !own.leader_refuses(&vote).await {
            return Ok(false);
        }
        let others = stored
            .voter_ids()
            .filter(|id| ![self.node_id, leader.node_id].contains(id));
        let mut witnesses: FuturesUnordered<_> = others
            .filter_map(|id| Some(self.ask_witness(vote, id, &stored.get_node(&id)?.0)))
            .collect();
        let mut agreed = BTreeSet::from([self.node_id]);
        let configs = stored.membership().get_joint_config();
        let lacks = |agreed: &BTreeSet<NodeId>| {
            let mut configs = configs.iter();
            configs.any(|voters| 2 * voters.intersection(agreed).count() <= voters.len())
        };
        while lacks(&agreed) && !planted!(MinorityEndsLease) {
            match witnesses.next().await {
                Some(witness) => agreed.extend(witness),
                None => return Ok(false),
            }
        }
        tracing::info!(
            partition = own.partition.0,
            leader = leader.node_id.0,
            voters = configs.last().map(BTreeSet::len),
            "a quorum finds the leader's port closed: asking for votes"
        );
        // openraft ignores the transfer if this node's vote has changed meanwhile.
        let transfer = TransferLeaderRequest::new(vote, self.node_id, None);
        let begun = self.raft.handle_transfer_leader(transfer).await;
        Ok(begun.map_err(stopped)?.is_ok())
    }

    /// Returns `voter` if it confirms the refusal of `leader`, and would vote for this node.
    async fn ask_witness(&self, leader: Vote, voter: NodeId, node: &MemberNode) -> Option<NodeId> {
        let own = &self.peer_raft;
        let candidacy = Vote::new(leader.leader_id.term + 1, self.node_id);
        let last = own.log.last().map(raft_log_id);
        let (request, header) = (
            VoteRequest::new(candidacy, last),
            own.peers.header(voter, node),
        );
        let request = peer::VoteRequest {
            probe_leader: true,
            ..vote_request_to_proto(&request, header, own.partition)
        };
        let client = own
            .peers
            .client(voter, &node.peer_address, Purpose::Control);
        let response = client.ok()?.pre_vote(request).await.ok()?.into_inner();
        let confirms = response.leader_refuses;
        let response = vote_response_from_proto(response).ok()?;
        (confirms && response.vote == leader && response.last_log_id <= last).then_some(voter)
    }
}
