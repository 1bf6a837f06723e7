//! Relaying of reads from a node without the replica or the history, so that any node takes any
//! request.

use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::call::Call;
use super::context::NodeContext;
use super::hop::{Hop, Rights};
use super::remote::RemoteNode;
use crate::errors::{ApiError, Operation};

/// The reason why this node has no response.
pub(crate) enum QueryError {
    Failed(ApiError),
    /// Another node keeps more of the history.
    Elsewhere(Hop),
}

impl<E: Into<ApiError>> From<E> for QueryError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl NodeContext {
    /// Returns the hop to a node that can respond, if `error` says that the replica here is dormant
    /// or lacks the history. Returns any other error, and also the first for a forwarded request.
    pub(crate) fn find_holder(
        &self,
        error: impl Into<QueryError>,
        call: &Call,
    ) -> Result<Hop, ApiError> {
        let error = match error.into() {
            QueryError::Elsewhere(hop) => return Ok(hop),
            QueryError::Failed(error) => error,
        };
        if let ApiError::NotHosted { partition, .. } = error
            && !call.forwarded
            && let partition = self.running(partition)?
            && let Some((id, node)) = partition.elsewhere().and_then(|it| it.reader)
        {
            return Ok(Hop {
                rights: Rights::There,
                ends_when_deposed: true,
                ..Hop::to_history(self.peers(), &partition, RemoteNode { id, node })
            });
        }
        Err(error)
    }

    /// Returns `served`, or the response to `message` of a node that has the replica or more history.
    pub(crate) async fn or_relay<Q: Clone, A>(
        &self,
        served: Result<A, impl Into<QueryError>>,
        call: &Call,
        message: Q,
        send: impl AsyncFnOnce(Channel, Request<Q>) -> Result<Response<A>, Status> + Clone,
    ) -> Result<A, ApiError> {
        let mut hop = match served {
            Ok(response) => return Ok(response),
            Err(error) => self.find_holder(error, call)?,
        };
        // Each attempt takes a permit, or a partition without a leader would hold them all.
        let attempt = async |channel, request| {
            let permit = self.budgets().reserve_relayed_query(call.deadline).await;
            let _permit = permit.map_err(|error| error.into_status(Operation::Read))?;
            send(channel, request).await
        };
        hop.read(call, message, attempt).await
    }
}
