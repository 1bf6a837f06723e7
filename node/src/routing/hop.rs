//! Sends a client's request to another node. Each attempt of a write makes one hop.

use std::sync::Arc;

use huntlog_raft::{Peers, Purpose};
use tokio::time::{Instant, sleep_until};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::call::{Call, FORWARDED_WITHOUT_IDS, LEADER, RELAYED, add_header};
use super::failover::{FailoverWait, is_failover};
use super::remote::{DEPOSED, RemoteNode, forward_result};
use crate::auth::Caller;
use crate::errors::{ApiError, Operation};
use crate::partition::Partition;

/// The node that applies the caller's rights.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rights {
    /// This node. The other one responds with all rights.
    Here,
    /// The other node. Rights depend on the partition's state, such as a hunt's freeze, so a node
    /// without the replica cannot apply them.
    There,
}

/// The way from this node to another one, for requests about one partition.
pub(crate) struct Hop {
    pub(crate) peers: Arc<Peers>,
    pub(crate) partition: Arc<Partition>,
    pub(crate) to: RemoteNode,
    pub(crate) purpose: Purpose,
    pub(crate) rights: Rights,
    /// Whether the wait for a leader's response ends once another node leads.
    pub(crate) ends_when_deposed: bool,
}

impl Hop {
    /// Returns the hop of a write.
    pub(crate) fn to_leader(
        peers: &Arc<Peers>,
        partition: &Arc<Partition>,
        to: RemoteNode,
    ) -> Self {
        Self {
            peers: peers.clone(),
            partition: partition.clone(),
            to,
            purpose: Purpose::Forward,
            rights: Rights::Here,
            ends_when_deposed: true,
        }
    }

    /// Returns the hop of a read to a node that keeps more history than the replica here.
    pub(crate) fn to_history(
        peers: &Arc<Peers>,
        partition: &Arc<Partition>,
        to: RemoteNode,
    ) -> Self {
        Self {
            purpose: Purpose::Read,
            ends_when_deposed: false,
            ..Self::to_leader(peers, partition, to)
        }
    }

    fn operation(&self) -> Operation {
        match self.purpose {
            Purpose::Read => Operation::Read,
            _ => Operation::Write,
        }
    }

    /// Converts an error from the other node, or from the connection to it.
    pub(crate) fn failure(&self, status: &Status) -> ApiError {
        self.to.note_failure(&self.peers, status);
        self.to.failure(status, self.operation())
    }

    /// Returns the connection, and a request without a deadline.
    pub(crate) fn request<Q>(
        &self,
        caller: &Caller,
        message: Q,
    ) -> Result<(Channel, Request<Q>), ApiError> {
        let name = &caller.identity.name;
        let mut request = self.to.request(&self.peers, name, message);
        if caller.identity.hides_player_ids {
            add_header(request.metadata_mut(), FORWARDED_WITHOUT_IDS, "true");
        }
        if self.rights == Rights::There {
            let is_listed = caller
                .security
                .policy()
                .access
                .identities()
                .contains_key(name);
            add_header(request.metadata_mut(), RELAYED, &is_listed.to_string());
        }
        Ok((self.to.channel(&self.peers, self.purpose)?, request))
    }

    /// Sends `message`, and waits for the start of the response until the call's deadline.
    pub(crate) async fn send<Q, A>(
        &self,
        call: &Call,
        message: Q,
        send: impl AsyncFnOnce(Channel, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, ApiError> {
        let (channel, mut request) = self.request(&call.caller, message)?;
        let is_write = self.purpose != Purpose::Read;
        // A timeout would also end a read's stream, which only the client may ask for.
        if let Some(end) = is_write.then_some(call.deadline).or(call.named_deadline) {
            request.set_timeout(end.saturating_duration_since(Instant::now()));
        }
        let leads = is_write || self.partition.leader_id() == Some(self.to.id);
        tokio::select! {
            biased;
            sent = send(channel, request) => {
                sent.map(Response::into_inner).map_err(|status| self.failure(&status))
            }
            () = sleep_until(call.deadline) => Err(ApiError::Deadline),
            () = self.partition.deposed(self.to.id), if leads && self.ends_when_deposed => {
                Err(match is_write {
                    true => self.to.unreachable(true, DEPOSED.to_owned()),
                    false => self.to.holder_lost(DEPOSED.to_owned()),
                })
            }
        }
    }

    /// Sends a read. A node without the replica repeats it during a failover, and changes `to`.
    pub(crate) async fn read<Q: Clone, A>(
        &mut self,
        call: &Call,
        message: Q,
        send: impl AsyncFnOnce(Channel, Request<Q>) -> Result<Response<A>, Status> + Clone,
    ) -> Result<A, ApiError> {
        let mut wait = FailoverWait::default();
        loop {
            let status = match self.send(call, message.clone(), send.clone()).await {
                Err(ApiError::Deadline) => return Err(ApiError::Deadline),
                Err(error) if self.rights == Rights::There => error.into_status(Operation::Read),
                result => return result,
            };
            if !is_failover(&status) || !wait.pause(&self.partition, call).await {
                return Err(ApiError::Relayed(status));
            }
            if let Some((id, node)) = self.partition.elsewhere().and_then(|it| it.reader) {
                self.to = RemoteNode { id, node };
            }
        }
    }

    /// Sends a unary write, counts it, and names the leader in the response.
    pub(crate) async fn forward<Q, A>(
        self,
        call: &Call,
        message: Q,
        send: impl AsyncFnOnce(Channel, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<Response<A>, Status> {
        let began = Instant::now();
        let result = self.send(call, message, send).await;
        let metrics = self.partition.metrics();
        metrics.count_forward(forward_result(&result), began.elapsed());
        let mut result = result
            .map(Response::new)
            .map_err(|error| error.into_status(Operation::Write));
        let headers = match &mut result {
            Ok(response) => response.metadata_mut(),
            Err(status) => status.metadata_mut(),
        };
        add_header(headers, LEADER, &self.to.node.client_address);
        result
    }
}

#[cfg(test)]
#[path = "hop_tests.rs"]
mod tests;
