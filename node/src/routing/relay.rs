//! Relaying of reads from a node without the replica, so that any node takes any request.
//!
//! Rights depend on the partition's state, such as a hunt's freeze. So the node with the replica
//! applies them, unlike for a forwarded write.

use huntlog_raft::{PartitionId, Purpose};
use tokio::time::timeout_at;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::call::Call;
use super::context::NodeContext;
use super::forward::{DEPOSED, RemoteNode, describe, is_from_huntlog};
use crate::status::{ApiError, Operation};

/// Returns the client's status for an error from `holder` or from the connection to it.
pub(crate) fn holder_failure(holder: &RemoteNode, status: Status) -> Status {
    if is_from_huntlog(&status) {
        let details = status.details().to_vec().into();
        return Status::with_details(status.code(), status.message(), details);
    }
    let (holder, cause) = (holder.id, describe(&status));
    ApiError::HolderLost { holder, cause }.into_status(Operation::Read)
}

impl NodeContext {
    /// Returns the partition and the node to relay to, if `error` says that the replica here is
    /// dormant. Returns any other error, and also that one for a request that was forwarded.
    pub(crate) fn find_host(
        &self,
        error: ApiError,
        call: &Call,
    ) -> Result<(PartitionId, RemoteNode), ApiError> {
        if let ApiError::NotHosted { partition, .. } = error
            && !call.forwarded
            && let Some((id, node)) = self
                .running(partition)?
                .elsewhere()
                .and_then(|it| it.reader)
        {
            return Ok((partition, RemoteNode { id, node }));
        }
        Err(error)
    }

    /// Sends `message` to `host`, and waits for the start of its response. A leader that hangs is
    /// given up once another leads.
    pub(crate) async fn relay<Q, A, F>(
        &self,
        (partition, host): &(PartitionId, RemoteNode),
        call: &Call,
        message: Q,
        send: impl FnOnce(Request<Q>) -> F,
    ) -> Result<A, ApiError>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut request = host.request(self.peers(), &call.caller, message);
        call.mark_relayed(&mut request);
        if call.deadline_named {
            request.set_timeout(call.time_left());
        }
        let partition = self.running(*partition)?;
        let leads = partition.leader_id() == Some(host.id);
        tokio::select! {
            biased;
            answered = timeout_at(call.deadline, send(request)) => {
                let answered = answered.map_err(|_| ApiError::Deadline)?;
                answered.map(Response::into_inner).map_err(|it| ApiError::Relayed(holder_failure(host, it)))
            }
            () = partition.deposed(host.id), if leads => {
                Err(ApiError::HolderLost { holder: host.id, cause: DEPOSED.to_owned() })
            }
        }
    }

    /// Returns `served`, unless the replica here is dormant: then a node that has the partition
    /// answers `message`.
    pub(crate) async fn or_relay<Q, A, F>(
        &self,
        served: Result<A, ApiError>,
        call: &Call,
        message: Q,
        send: impl FnOnce(Channel, Request<Q>) -> F,
    ) -> Result<A, ApiError>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let host = match served {
            Ok(answer) => return Ok(answer),
            Err(error) => self.find_host(error, call)?,
        };
        let _place = self.budgets().reserve_read()?;
        let channel = host.1.channel(self.peers(), Purpose::Forward)?;
        self.relay(&host, call, message, |request| send(channel, request))
            .await
    }
}
