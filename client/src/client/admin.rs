//! The calls that operate a cluster.

use huntlog_proto::v1;

use super::{Client, Written};
use crate::cluster::{MEMBERS_PARTITION, Repeat};
use crate::error::CallError;

impl Client {
    /// Returns the responding node's view of itself and its cluster. To ask one particular
    /// node, use a client with that endpoint alone and with
    /// [`follow_leader`](crate::ClientOptions::follow_leader) off.
    ///
    /// # Errors
    /// No response in time.
    pub async fn status(&self) -> Result<v1::GetStatusResponse, CallError> {
        let request = v1::GetStatusRequest {};
        let send = |attempt, request| self.cluster.get_status(attempt, request);
        self.ask(Repeat::Read, request, send).await
    }

    /// Returns the health, the metrics and the configuration of the node that responds.
    ///
    /// # Errors
    /// No response in time.
    pub async fn diagnostics(&self) -> Result<v1::GetDiagnosticsResponse, CallError> {
        let request = v1::GetDiagnosticsRequest {};
        self.ask(Repeat::Read, request, rpc!(debug.get_diagnostics))
            .await
    }

    /// Returns one page of the responding node's recent log lines.
    ///
    /// # Errors
    /// No response in time.
    pub async fn log_lines(
        &self,
        request: v1::ListLogLinesRequest,
    ) -> Result<v1::ListLogLinesResponse, CallError> {
        self.ask(Repeat::Read, request, rpc!(debug.list_log_lines))
            .await
    }

    /// Returns the last `count` lines of the responding node's audit log, oldest first.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn audit_lines(&self, count: u32) -> Result<v1::ListAuditLinesResponse, CallError> {
        let message = v1::ListAuditLinesRequest { page_size: count };
        self.ask(Repeat::Read, message, rpc!(debug.list_audit_lines))
            .await
    }

    /// Makes the responding node read its certificates and its access file again. The response
    /// lists the faults of these files.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn reload_node(&self) -> Result<v1::ReloadNodeResponse, CallError> {
        let request = v1::ReloadNodeRequest {};
        self.ask(Repeat::AfterFailure, request, rpc!(admin.reload_node))
            .await
    }

    /// Returns a description of the responding node's host.
    pub async fn describe_host(&self) -> Result<v1::DescribeHostResponse, CallError> {
        let request = v1::DescribeHostRequest {};
        self.ask(Repeat::Read, request, rpc!(debug.describe_host))
            .await
    }

    /// Returns one page of the sessions of [the client's partition](Self::partition).
    ///
    /// # Errors
    /// No response in time, or a page size out of range.
    pub async fn sessions(
        &self,
        mut request: v1::ListSessionsRequest,
    ) -> Result<v1::ListSessionsResponse, CallError> {
        self.fill_consistency(&mut request.consistency);
        request.partition = self.partition();
        self.ask(Repeat::Read, request, rpc!(admin.list_sessions))
            .await
    }

    /// Transfers leadership to `to_node_id`, or to the most up-to-date follower if
    /// `to_node_id` is 0.
    ///
    /// # Errors
    /// Refused, or no response in time. If `to_node_id` is 0, an attempt that may have had an
    /// effect is not repeated.
    pub async fn transfer_leader(
        &self,
        to_node_id: u64,
    ) -> Result<v1::TransferLeaderResponse, CallError> {
        let message = v1::TransferLeaderRequest {
            partition: self.partition(),
            to_node_id,
        };
        // A transfer to a specific node is idempotent. Without a target, each retry could move
        // leadership to yet another follower.
        let repeat = match to_node_id {
            0 => Repeat::OnlyIfNotApplied,
            _ => Repeat::Idempotent,
        };
        self.ask(repeat, message, rpc!(admin.transfer_leader)).await
    }

    /// Forms a cluster of nodes that do not belong to one yet. Idempotent. Only the node
    /// with the lowest id can form it. Any other node refuses and names the right one,
    /// which the client then asks.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn init_cluster(
        &self,
        members: Vec<v1::NodeAddress>,
    ) -> Result<Written<v1::InitClusterResponse>, CallError> {
        let message = v1::InitClusterRequest { members };
        self.write(Repeat::AfterFailure, message, rpc!(admin.init_cluster))
            .await
    }

    /// Returns the members, as the leader knows them.
    ///
    /// # Errors
    /// No response in time.
    pub async fn members(&self) -> Result<v1::ListMembersResponse, CallError> {
        let message = v1::ListMembersRequest {
            partition: MEMBERS_PARTITION,
        };
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Read, message, rpc!(admin.list_members))
            .await
    }

    /// Adds a node that belongs to no cluster yet, as a learner. Idempotent. Without
    /// `force`, the leader refuses if it finds no node at the client address.
    ///
    /// # Errors
    /// Refused; no response in time; or the change is in the log but may not be complete
    /// ([`ErrorReason::ChangeUnfinished`](crate::proto::ErrorReason::ChangeUnfinished)).
    pub async fn add_member(
        &self,
        node: v1::NodeAddress,
        force: bool,
    ) -> Result<Written<v1::AddMemberResponse>, CallError> {
        self.replace_member(0, node, force).await
    }

    /// Adds a node as [`Self::add_member`] does, in the place of the member `old_node_id`, whose
    /// addresses it may have; 0 names no member. With placement, that member's removal begins too,
    /// and its replicas move to the new node. Without placement, go on with
    /// [`Self::promote_member`] and [`Self::remove_member`]. Idempotent.
    ///
    /// # Errors
    /// As [`Self::add_member`].
    pub async fn replace_member(
        &self,
        old_node_id: u64,
        node: v1::NodeAddress,
        force: bool,
    ) -> Result<Written<v1::AddMemberResponse>, CallError> {
        let message = v1::AddMemberRequest {
            partition: MEMBERS_PARTITION,
            node: Some(node),
            force,
            replaces_node_id: old_node_id,
        };
        self.at(MEMBERS_PARTITION)
            .write(Repeat::AfterFailure, message, rpc!(admin.add_member))
            .await
    }

    /// Makes a learner a voter once it has caught up. Waits for that within the client's
    /// time-out. Idempotent.
    ///
    /// # Errors
    /// As [`Self::add_member`].
    pub async fn promote_member(
        &self,
        node_id: u64,
        force: bool,
    ) -> Result<Written<v1::PromoteMemberResponse>, CallError> {
        let message = v1::PromoteMemberRequest {
            partition: MEMBERS_PARTITION,
            node_id,
            force,
        };
        self.at(MEMBERS_PARTITION)
            .write(Repeat::AfterFailure, message, rpc!(admin.promote_member))
            .await
    }

    /// Removes a member for ever. Idempotent. With placement, its replicas move away first. The call
    /// waits for that within the client's time-out, and the removal goes on after a time-out.
    ///
    /// # Errors
    /// As [`Self::add_member`].
    pub async fn remove_member(
        &self,
        node_id: u64,
        force: bool,
    ) -> Result<Written<v1::RemoveMemberResponse>, CallError> {
        let message = v1::RemoveMemberRequest {
            partition: MEMBERS_PARTITION,
            node_id,
            force,
        };
        self.at(MEMBERS_PARTITION)
            .write(Repeat::AfterFailure, message, rpc!(admin.remove_member))
            .await
    }

    /// With placement, ends a removal that has not finished: the member stays. Idempotent. A call of
    /// [`Self::remove_member`] that is still waiting begins the removal anew, so drop it first.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn cancel_removal(
        &self,
        node_id: u64,
    ) -> Result<Written<v1::CancelRemovalResponse>, CallError> {
        let message = v1::CancelRemovalRequest { node_id };
        self.at(MEMBERS_PARTITION)
            .write(Repeat::Idempotent, message, rpc!(admin.cancel_removal))
            .await
    }

    /// Takes the responding node out of service, or puts it back if `undo` is true.
    /// Idempotent. To choose the node, use a client with that endpoint alone and with
    /// [`follow_leader`](crate::ClientOptions::follow_leader) off.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn drain_node(&self, undo: bool) -> Result<v1::DrainNodeResponse, CallError> {
        let message = v1::DrainNodeRequest { undo };
        self.ask(Repeat::AfterFailure, message, rpc!(admin.drain_node))
            .await
    }

    /// Ends an upgrade: activates the highest feature level that any member supports. Refused
    /// until all members support it. Cannot be undone. Idempotent.
    ///
    /// # Errors
    /// Refused, naming the members that do not respond or do not support the level; or no response
    /// in time.
    pub async fn finalize_upgrade(
        &self,
    ) -> Result<Written<v1::FinalizeUpgradeResponse>, CallError> {
        let message = v1::FinalizeUpgradeRequest {
            partition: MEMBERS_PARTITION,
        };
        self.at(MEMBERS_PARTITION)
            .write(Repeat::AfterFailure, message, rpc!(admin.finalize_upgrade))
            .await
    }

    /// Advances the log's time to the nodes' clocks, unless the clocks are past `until`.
    /// This ends the wait after a jump of the clocks. It is needed when appends are refused because
    /// the log's time is too far behind the clocks. Idempotent.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn accept_time(
        &self,
        until: prost_types::Timestamp,
    ) -> Result<Written<v1::AcceptTimeResponse>, CallError> {
        let message = v1::AcceptTimeRequest {
            partition: self.partition(),
            until: Some(until),
        };
        self.write(Repeat::Idempotent, message, rpc!(admin.accept_time))
            .await
    }

    /// Takes a snapshot on the responding node.
    ///
    /// # Errors
    /// Refused, or no response; an attempt that may have had an effect is not
    /// repeated.
    pub async fn take_snapshot(&self) -> Result<v1::TakeSnapshotResponse, CallError> {
        let timeout = self.cluster.options.timeout;
        let message = v1::TakeSnapshotRequest {
            partition: self.partition(),
        };
        self.cluster
            .call(
                self.partition(),
                timeout,
                Repeat::OnlyIfNotApplied,
                |attempt| {
                    let request = attempt.request(message);
                    async move { attempt.admin().take_snapshot(request).await }
                },
            )
            .await
    }
}
