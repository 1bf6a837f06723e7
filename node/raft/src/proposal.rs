//! Proposed entries, and their responses.

use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use super::types::{MemberNode, Response, TypeConfig, Waiting};
use huntlog_ids::NodeId;
use huntlog_machine::Applied;

/// The receiver of a proposed entry's outcome. Raft's own tasks call the methods, which
/// must be quick and must not block.
pub trait Proposal: Send + 'static {
    /// Called once a quorum has the entry on disk.
    fn committed(&mut self) {}
    /// Called once the entry is applied, or once this node can no longer learn its outcome.
    fn ended(self, response: Result<EntryResults, ProposalError>);
}

impl Proposal for oneshot::Sender<Result<EntryResults, ProposalError>> {
    fn ended(self, response: Result<EntryResults, ProposalError>) {
        // The receiver may have gone away.
        let _ = self.send(response);
    }
}

/// An applied entry's response.
#[derive(Debug, Clone)]
pub struct EntryResults {
    pub log_index: u64,
    /// The machine's response.
    pub applied: Applied,
}

/// The reason why a proposed entry has no response.
#[derive(Debug, Clone)]
pub enum ProposalError {
    /// The entry was not appended, because this node does not lead. Names the leader, if it
    /// is known.
    NotLeader(Option<(NodeId, Option<MemberNode>)>),
    /// The entry was appended, but leadership was lost before it was committed. It may
    /// still be committed.
    LeadershipLost,
    /// Raft has stopped, so this node cannot know the outcome.
    Stopped(Stopped),
}

/// The error of a Raft group whose Raft has stopped on this node.
#[derive(Debug, Clone, thiserror::Error)]
#[error("this node's Raft has stopped: {0}")]
pub struct Stopped(pub(super) String);

impl Stopped {
    /// Creates the error for a Raft core that has ended.
    pub fn ended() -> Self {
        Self("it has ended".to_owned())
    }
}

pub(super) fn stopped(fatal: Fatal<TypeConfig>) -> Stopped {
    Stopped(fatal.to_string())
}

impl<P: Proposal> Waiting<ClientWriteResult<TypeConfig>> for P {
    fn committed(&mut self) {
        Proposal::committed(self);
    }

    fn completed(self: Box<Self>, result: Option<ClientWriteResult<TypeConfig>>) {
        self.ended(match result {
            Some(Ok(response)) => {
                let Response(Some(applied)) = response.data else {
                    unreachable!("a normal entry is answered by the machine");
                };
                let log_index = response.log_id.index;
                Ok(EntryResults { log_index, applied })
            }
            Some(Err(ClientWriteError::ForwardToLeader(forward))) => {
                let leader = forward.leader_id;
                Err(ProposalError::NotLeader(
                    leader.map(|leader| (leader, forward.leader_node.map(|it| it.0))),
                ))
            }
            // The entry may have reached other nodes before it was discarded here.
            Some(Err(_)) => Err(ProposalError::LeadershipLost),
            None => Err(ProposalError::Stopped(Stopped::ended())),
        });
    }
}
