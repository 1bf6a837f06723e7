//! Another node as the target of a request: its connections, its headers, and its failures.

use std::error::Error;

use huntlog_proto::v1::ErrorReason;
use huntlog_proto::{CLUSTER_ID_HEADER, ERROR_DOMAIN};
use huntlog_raft::{MemberNode, NodeId, Peers, Purpose, describe_failure};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use super::call::{FORWARDED_BY, FORWARDED_FOR, FORWARDED_TO, add_header};
use crate::errors::{ApiError, Operation};
use crate::telemetry::ForwardResult;

/// The cause given to the caller when a deposed leader has not responded.
pub(crate) const DEPOSED: &str = "it did not respond, and another node is now the leader";

/// Another node: the leader of a partition, or one that has its events.
#[derive(Debug, Clone)]
pub(crate) struct RemoteNode {
    pub(crate) id: NodeId,
    pub(crate) node: MemberNode,
}

impl RemoteNode {
    /// Returns the connection for forwarded requests of this purpose.
    pub(crate) fn channel(&self, peers: &Peers, purpose: Purpose) -> Result<Channel, ApiError> {
        peers
            .channel(Some(self.id), &self.node.peer_address, purpose)
            .map_err(|error| self.unreachable(false, error.to_string()))
    }

    /// Builds a request that is marked as forwarded for the identity `name`.
    pub(crate) fn request<Q>(&self, peers: &Peers, name: &str, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        let own = peers.identity();
        let headers = request.metadata_mut();
        add_header(headers, FORWARDED_BY, &own.node_id.to_string());
        add_header(headers, CLUSTER_ID_HEADER, &own.cluster_id);
        add_header(headers, FORWARDED_FOR, name);
        add_header(headers, FORWARDED_TO, &self.node.uuid);
        request
    }

    /// Drops the connections if `status` shows that they lead to another node.
    pub(crate) fn note_failure(&self, peers: &Peers, status: &Status) {
        let reason = status.get_details_error_info().map(|info| info.reason);
        if reason.as_deref() == Some(ErrorReason::WrongNode.name()) {
            peers.reconnect(&self.node.peer_address);
        }
    }

    /// Converts an error from the node, or from the connection to it.
    pub(crate) fn failure(&self, status: &Status, operation: Operation) -> ApiError {
        if is_from_huntlog(status) {
            // Only the status is passed on, without the headers of the node's transport.
            let details = status.details().to_vec().into();
            return ApiError::Relayed(Status::with_details(
                status.code(),
                status.message(),
                details,
            ));
        }
        match operation {
            Operation::Read => self.holder_lost(self.describe(status)),
            _ if status.code() == Code::DeadlineExceeded || is_timeout(status) => {
                ApiError::Deadline
            }
            _ => self.unreachable(!was_never_sent(status), self.describe(status)),
        }
    }

    pub(crate) fn describe(&self, status: &Status) -> String {
        describe_failure(&self.node.peer_address, status)
    }

    pub(crate) fn holder_lost(&self, cause: String) -> ApiError {
        let holder = self.id;
        ApiError::HolderLost { holder, cause }
    }

    pub(crate) fn unreachable(&self, sent: bool, cause: String) -> ApiError {
        ApiError::Unreachable {
            leader: self.id,
            address: self.node.client_address.clone(),
            sent,
            cause,
        }
    }
}

/// Classifies the result of a forwarded write for the metrics.
pub(crate) fn forward_result<A>(result: &Result<A, ApiError>) -> ForwardResult {
    match result {
        Ok(_) | Err(ApiError::Relayed(_)) => ForwardResult::Answered,
        Err(ApiError::Unreachable { sent: false, .. }) => ForwardResult::NotSent,
        Err(_) => ForwardResult::Lost,
    }
}

/// Whether the status comes from a node's own code, rather than the transport.
fn is_from_huntlog(status: &Status) -> bool {
    status
        .get_details_error_info()
        .is_some_and(|info| info.domain == ERROR_DOMAIN)
}

/// Whether the request was certainly never sent, because there was no connection to send it on.
fn was_never_sent(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<tonic::ConnectError>())
}

fn is_timeout(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<tonic::TimeoutExpired>())
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&cause| cause.source())
}
