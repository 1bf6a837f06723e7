//! Linearizable reads: one read-index request to the leader serves all waiting callers.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use huntlog_proto::peer;
use huntlog_raft::{Leadership, NodeId, PartitionId, Peers, Purpose, RaftGroup};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits;

/// Error of a read that cannot be made linearizable now.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ReadIndexError {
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
    /// before `ask` was called: for later ones the index may be too old, so they get the next
    /// call. Calls overlap, because on a long link a read would otherwise wait for two.
    pub(in crate::partition) async fn run<F>(self, ask: impl Fn() -> F)
    where
        F: Future<Output = ReadIndexResult>,
    {
        let (mut calls, mut next_due) = (FuturesUnordered::new(), Instant::now());
        loop {
            let wake = self.shared.wake.notified();
            let has_callers = {
                let waiting = self.shared.waiting.lock();
                if waiting.closed {
                    return;
                }
                !waiting.callers.is_empty()
            };
            let wants_call = has_callers && calls.len() < limits::READ_INDEX_CALLS_MAX;
            if wants_call && (calls.is_empty() || Instant::now() >= next_due) {
                let callers = std::mem::take(&mut self.shared.waiting.lock().callers);
                calls.push(respond(callers, ask()));
                next_due = Instant::now() + limits::READ_INDEX_CALL_GAP;
                continue;
            }
            tokio::select! {
                biased;
                Some(()) = calls.next() => {}
                () = wake => {}
                () = sleep_until(next_due), if wants_call => {}
            }
        }
    }
}

async fn respond(
    callers: Vec<oneshot::Sender<ReadIndexResult>>,
    call: impl Future<Output = ReadIndexResult>,
) {
    let limit = limits::READ_INDEX_TIMEOUT;
    let late = |_| {
        Err(ReadIndexError::Leader(format!(
            "no response within {} ms",
            limit.as_millis()
        )))
    };
    let response = timeout(limit, call).await.unwrap_or_else(late);
    for caller in callers {
        // The caller may have gone away.
        let _ = caller.send(response.clone());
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
    /// Starts again when the leader changes, since the old one may never respond.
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
                    awaited_time_ms: 0,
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
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Lets `count` readers arrive `gap_ms` apart, and returns the longest wait. A call's index is the
    /// millisecond in which the call began.
    async fn longest_wait_ms(count: usize, gap_ms: u64, call_ms: u64) -> u64 {
        let (reads, start) = (ReadIndex::default(), Instant::now());
        let now_ms = move || u64::try_from(start.elapsed().as_millis()).expect("small");
        tokio::spawn(reads.clone().run(move || async move {
            let index = now_ms();
            sleep(Duration::from_millis(call_ms)).await;
            Ok(index)
        }));
        let read = async |number| {
            sleep(Duration::from_millis(number * gap_ms)).await;
            let arrival_ms = now_ms();
            assert!(
                reads.get().await.expect("confirmed") >= arrival_ms,
                "I6: an older call has served the read"
            );
            now_ms() - arrival_ms
        };
        let waits = join_all((0..count as u64).map(read)).await;
        waits.into_iter().max().expect("some")
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_waits_for_one_call_until_too_many_are_in_flight() {
        assert_eq!(longest_wait_ms(200, 2, 30).await, 30);
        assert_eq!(
            longest_wait_ms(limits::READ_INDEX_CALLS_MAX, 2, 500).await,
            500
        );
        assert!(longest_wait_ms(limits::READ_INDEX_CALLS_MAX + 1, 2, 500).await > 800);
    }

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
