//! Linearizable reads: one read-index request to the leader serves all waiting callers.

use std::sync::Arc;

use huntlog_proto::peer;
use huntlog_raft::{Leadership, NodeId, PartitionId, Peers, Purpose, RaftGroup};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::limits;

/// Error of a read that cannot be made linearizable now.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadIndexError {
    #[error("no leader is known")]
    NoLeader,
    /// The leader did not respond, or does not lead any more.
    #[error("the leader gave no read index: {0}")]
    Leader(String),
    #[error("this node has applied the log up to index {applied}, and the read needs {wanted}")]
    Behind {
        /// The last index applied here.
        applied: u64,
        wanted: u64,
    },
    #[error("too many reads wait for the leader")]
    Crowded,
    #[error("this node is stopping")]
    Stopping,
}

type ReadIndexResult = Result<u64, ReadIndexError>;

/// Callers that wait for a read index.
#[derive(Clone, Default)]
pub(crate) struct ReadIndex {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    waiting: Mutex<Waiting>,
    wake: Notify,
}

#[derive(Default)]
struct Waiting {
    callers: Vec<oneshot::Sender<ReadIndexResult>>,
    closed: bool,
}

impl ReadIndex {
    /// Returns a log index that the leader has confirmed after this call began. A node that
    /// has applied it sees everything acknowledged before the call.
    ///
    /// # Errors
    /// When no leader confirms one.
    pub(crate) async fn get(&self) -> ReadIndexResult {
        let (response, receiver) = oneshot::channel();
        {
            let mut waiting = self.shared.waiting.lock();
            if waiting.closed {
                return Err(ReadIndexError::Stopping);
            }
            if waiting.callers.len() >= limits::READ_INDEX_WAITERS_MAX {
                return Err(ReadIndexError::Crowded);
            }
            waiting.callers.push(response);
        }
        self.shared.wake.notify_one();
        receiver.await.unwrap_or(Err(ReadIndexError::Stopping))
    }

    /// Stops [`Self::run`]. Waiting and later callers get [`ReadIndexError::Stopping`].
    pub(crate) fn close(&self) {
        let mut waiting = self.shared.waiting.lock();
        waiting.closed = true;
        waiting.callers.clear();
        drop(waiting);
        self.shared.wake.notify_one();
    }

    /// Calls `ask` for as long as callers wait. A response serves only the callers that came
    /// before `ask` was called: for later ones the index may be too old, so they wait for
    /// the next response.
    pub(in crate::partition) async fn run<F>(self, ask: impl Fn() -> F)
    where
        F: Future<Output = ReadIndexResult>,
    {
        loop {
            let wake = self.shared.wake.notified();
            let callers = {
                let mut waiting = self.shared.waiting.lock();
                if waiting.closed {
                    return;
                }
                std::mem::take(&mut waiting.callers)
            };
            if callers.is_empty() {
                wake.await;
                continue;
            }
            let limit = limits::READ_INDEX_TIMEOUT;
            let response = tokio::time::timeout(limit, ask())
                .await
                .unwrap_or_else(|_| {
                    Err(ReadIndexError::Leader(format!(
                        "no response within {} ms",
                        limit.as_millis()
                    )))
                });
            for caller in callers {
                // The caller may have gone away.
                let _ = caller.send(response.clone());
            }
        }
    }
}

/// Asks the leader for a read index, whether the leader is this node or another.
#[derive(Clone)]
pub(in crate::partition) struct Asker {
    pub raft: RaftGroup,
    pub peers: Arc<Peers>,
    pub partition: PartitionId,
}

impl Asker {
    /// Starts again when the leader changes, since all later reads wait behind this request.
    pub(in crate::partition) async fn ask(self) -> ReadIndexResult {
        loop {
            let (mut raft, asked) = (self.raft.watch(), self.raft.state().leader);
            tokio::select! {
                biased;
                result = self.ask_once() => return result,
                Ok(_) = raft.wait_for(|state| state.leader.filter(|id| Some(*id) != asked)) => {}
            }
        }
    }

    async fn ask_once(&self) -> ReadIndexResult {
        if planted!(NoReadIndex) {
            return Ok(0);
        }
        let (leader, response) = match self.raft.leadership() {
            Leadership::Local => (
                self.raft.node_id(),
                self.raft.peer_raft().read_index().await,
            ),
            Leadership::Remote { id, node } => {
                let request = peer::ReadIndexRequest {
                    header: Some(self.peers.header(id, &node)),
                    partition: self.partition.0,
                };
                let mut client = self
                    .peers
                    .client(id, &node.peer_address, Purpose::Control)
                    .map_err(|error| ReadIndexError::Leader(error.to_string()))?;
                let response = client.read_index(request).await;
                (id, response.map(tonic::Response::into_inner))
            }
            Leadership::Unknown => return Err(ReadIndexError::NoLeader),
        };
        let response = response.map_err(|status| {
            tracing::debug!(
                partition = self.partition.0,
                leader = leader.0,
                reason = status.message(),
                "no read index"
            );
            ReadIndexError::Leader(obstacle(leader, &status))
        })?;
        let log_id = response
            .read_log_id
            .ok_or_else(|| ReadIndexError::Leader("its response has no log id".to_owned()))?;
        Ok(log_id.index)
    }
}

/// Explains to the client why no read index was confirmed. Raft's own error messages are
/// replaced, because they refer to its internals.
fn obstacle(leader: NodeId, status: &tonic::Status) -> String {
    let transport = std::error::Error::source(status).is_some();
    match status.code() {
        _ if transport => format!("node {leader} was not reached: {}", status.message()),
        tonic::Code::FailedPrecondition => status.message().to_owned(),
        _ => format!(
            "node {leader} could not confirm that it still leads: too few voters respond to it, or another node was elected"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_hide_raft_internals() {
        let inner = "no read index: not enough for a quorum, cluster: {voters:[{2:MemberNode { uuid: .. }}]}; retry";
        let words = obstacle(NodeId(2), &tonic::Status::unavailable(inner));
        assert!(words.starts_with("node 2 could not confirm"), "{words}");
        assert!(!words.contains("MemberNode"), "{words}");
        let meant = "the request is for node 2 (a), this is node 3 (b)";
        let words = obstacle(NodeId(2), &tonic::Status::failed_precondition(meant));
        assert_eq!(words, meant);
    }
}
