//! Forwards client requests to the leader. A request makes one hop, and is not sent again
//! once any part of it may have been sent (I10).

use std::error::Error as _;

use huntlog_proto::{CLUSTER_ID_HEADER, ERROR_DOMAIN};
use huntlog_raft::{MemberNode, NodeId, Peers, Purpose};
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt as _;

use super::call::{Call, FORWARDED_BY, FORWARDED_FOR, FORWARDED_TO, LEADER, add_header};
use crate::auth::Caller;
use crate::status::{ApiError, Operation};
use crate::telemetry::{ForwardResult, PartitionMetrics};

/// The cause given to the caller when a deposed leader has not answered.
pub(crate) const DEPOSED: &str = "it did not respond, and another node is now the leader";

/// The leader of a partition, when it is another node.
#[derive(Debug, Clone)]
pub(crate) struct RemoteNode {
    /// The leader's node id.
    pub(crate) id: NodeId,
    /// The leader's addresses and uuid.
    pub(crate) node: MemberNode,
}

impl RemoteNode {
    /// Returns the connection for forwarded requests of this purpose.
    pub(crate) fn channel(&self, peers: &Peers, purpose: Purpose) -> Result<Channel, ApiError> {
        peers
            .channel(Some(self.id), &self.node.peer_address, purpose)
            .map_err(|error| self.unreachable(false, error.to_string()))
    }

    /// Builds a request that is marked as forwarded.
    pub(crate) fn request<Q>(&self, peers: &Peers, caller: &Caller, message: Q) -> Request<Q> {
        self.request_as(peers, &caller.identity.name, message)
    }

    /// Builds a request that is marked as forwarded for the identity `name`.
    pub(crate) fn request_as<Q>(&self, peers: &Peers, name: &str, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        let own = peers.identity();
        let headers = request.metadata_mut();
        add_header(headers, FORWARDED_BY, &own.node_id.to_string());
        add_header(headers, CLUSTER_ID_HEADER, &own.cluster_id);
        add_header(headers, FORWARDED_FOR, name);
        add_header(headers, FORWARDED_TO, &self.node.uuid);
        request
    }

    /// Converts a transport failure to an error. `status` must not be the leader's own answer.
    pub(crate) fn failure(&self, status: &Status) -> ApiError {
        if status.code() == Code::DeadlineExceeded || is_timeout(status) {
            ApiError::Deadline
        } else {
            self.unreachable(!was_never_sent(status), describe(status))
        }
    }

    pub(crate) fn unreachable(&self, sent: bool, cause: String) -> ApiError {
        ApiError::Unreachable {
            leader: self.id,
            address: self.node.client_address.clone(),
            sent,
            cause,
        }
    }

    fn mark<A>(&self, answer: A) -> Response<A> {
        let mut response = Response::new(answer);
        add_header(response.metadata_mut(), LEADER, &self.node.client_address);
        response
    }

    fn mark_status(&self, status: &mut Status) {
        add_header(status.metadata_mut(), LEADER, &self.node.client_address);
    }
}

/// Forwards a unary call and passes on the leader's answer, unless the leader is `deposed`
/// before it answers.
pub(crate) async fn forward_unary<Q, A, F>(
    peers: &Peers,
    metrics: &PartitionMetrics,
    leader: &RemoteNode,
    deposed: impl Future<Output = ()>,
    call: &Call,
    message: Q,
    send: impl FnOnce(Channel, Request<Q>) -> F,
) -> Result<Response<A>, Status>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let began = Instant::now();
    let counted = |result| metrics.count_forward(result, began.elapsed());
    let channel = leader
        .channel(peers, Purpose::Forward)
        .map_err(|error| error.into_status(Operation::Write))?;
    let mut request = leader.request(peers, &call.caller, message);
    request.set_timeout(call.time_left());
    let answered = async {
        tokio::select! {
            biased;
            answered = timeout_at(call.deadline, send(channel, request)) => Some(answered),
            () = deposed => None,
        }
    };
    let mut status = match answered.await {
        Some(Ok(Ok(response))) => {
            counted(ForwardResult::Answered);
            return Ok(leader.mark(response.into_inner()));
        }
        Some(Ok(Err(status))) if is_from_huntlog(&status) => {
            counted(ForwardResult::Answered);
            // Only the status is passed on, without the headers of the leader's transport.
            Status::with_details(
                status.code(),
                status.message(),
                status.details().to_vec().into(),
            )
        }
        Some(Ok(Err(status))) => {
            let error = leader.failure(&status);
            counted(forward_result(&error));
            error.into_status(Operation::Write)
        }
        Some(Err(_)) => {
            counted(ForwardResult::Lost);
            ApiError::Deadline.into_status(Operation::Write)
        }
        None => {
            counted(ForwardResult::Lost);
            let error = leader.unreachable(true, DEPOSED.to_owned());
            error.into_status(Operation::Write)
        }
    };
    leader.mark_status(&mut status);
    Err(status)
}

/// Classifies a failure to forward for the metrics.
pub(crate) fn forward_result(error: &ApiError) -> ForwardResult {
    match error {
        ApiError::Unreachable { sent: false, .. } => ForwardResult::NotSent,
        _ => ForwardResult::Lost,
    }
}

/// Whether the status comes from a node's own code, rather than the transport.
pub(crate) fn is_from_huntlog(status: &Status) -> bool {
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

fn causes<'a>(
    status: &'a Status,
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> + 'a {
    let mut next = status.source();
    std::iter::from_fn(move || {
        let cause = next?;
        next = cause.source();
        Some(cause)
    })
}

/// Describes a status together with its causes, because a transport's status says little by
/// itself.
pub(crate) fn describe(status: &Status) -> String {
    let mut text = status.message().to_owned();
    for cause in causes(status) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
#[path = "forward_tests.rs"]
mod tests;
