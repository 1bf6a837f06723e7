//! The state of a Raft group, in types that do not depend on openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::NodeId;
use huntlog_machine::LogId;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use crate::members::Members;
use crate::proposal::Stopped;
use crate::types::{Ballot, MemberNode, StoredMembership, TypeConfig, ballot, plain_log_id};

/// The role of a node in its Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    /// A voter that takes the leader's entries.
    Follower,
    Candidate,
    /// A member that takes entries and does not vote.
    Learner,
    Stopped,
}

/// The leader of a Raft group, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    Local,
    Remote {
        id: NodeId,
        /// The leader's identity and addresses.
        node: MemberNode,
    },
    Unknown,
}

/// The leader and the members of a Raft group, as far as this node knows.
#[derive(Debug, Clone)]
pub struct RaftStatus {
    pub role: Role,
    /// This node's last vote.
    pub vote: Ballot,
    pub leader: Option<NodeId>,
    pub(super) members: Arc<StoredMembership>,
    committed_members: Arc<StoredMembership>,
}

impl RaftStatus {
    fn new(server: &RaftServerMetrics<TypeConfig>) -> Self {
        Self {
            role: match server.state {
                ServerState::Leader => Role::Leader,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                ServerState::Shutdown => Role::Stopped,
            },
            vote: ballot(&server.vote),
            leader: server.current_leader,
            members: server.membership_config.clone(),
            committed_members: server.committed_membership_config.clone(),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        (self.role, self.vote, self.leader) == (other.role, other.vote, other.leader)
            && self.membership_log_ids() == other.membership_log_ids()
    }

    pub fn leads(&self) -> bool {
        self.role == Role::Leader
    }

    /// Returns the member `id`, voter or learner.
    pub fn node(&self, id: NodeId) -> Option<&MemberNode> {
        self.members.get_node(&id).map(|node| &node.0)
    }

    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.members.voter_ids().collect()
    }

    /// Returns the newest membership in this node's log, committed or not.
    pub fn members(&self) -> Members {
        Members::new(&self.members)
    }

    /// Returns the newest membership that this node knows to be committed.
    pub fn committed_members(&self) -> Members {
        Members::new(&self.committed_members)
    }

    /// Returns the log ids of the newest membership and of the newest committed one.
    pub fn membership_log_ids(&self) -> [Option<LogId>; 2] {
        [&self.members, &self.committed_members]
            .map(|members| members.log_id().as_ref().map(plain_log_id))
    }
}

#[derive(Clone)]
pub struct RaftWatch {
    server: ServerMetrics,
    changes: watch::Receiver<()>,
}

type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

impl RaftWatch {
    /// Starts the task that passes changes on, until Raft stops. On a follower, `server` itself
    /// changes with every heartbeat and append, which would wake every watcher.
    pub(super) fn start(server: ServerMetrics) -> Self {
        let (sender, changes) = watch::channel(());
        let mut source = server.clone();
        let mut known = RaftStatus::new(&source.borrow_and_update());
        tokio::spawn(async move {
            while source.changed().await.is_ok() {
                let state = RaftStatus::new(&source.borrow_and_update());
                if !state.is_same(&known) {
                    known = state;
                    sender.send_replace(());
                }
            }
        });
        Self { server, changes }
    }

    pub fn state(&self) -> RaftStatus {
        RaftStatus::new(&self.server.borrow_watched())
    }

    /// Waits until the state has changed since the last call.
    pub async fn changed(&mut self) -> Result<(), Stopped> {
        let changed = self.changes.changed().await;
        changed.map_err(|_| Stopped::ended())
    }

    /// Waits until `reached` returns `Some` for the current state, and returns that value.
    pub async fn wait_for<T>(
        &mut self,
        reached: impl Fn(&RaftStatus) -> Option<T>,
    ) -> Result<T, Stopped> {
        loop {
            if let Some(response) = reached(&self.state()) {
                return Ok(response);
            }
            self.changed().await?;
        }
    }

    /// Waits until this node is the leader.
    pub async fn wait_to_lead(&mut self) -> Result<(), Stopped> {
        self.wait_for(|state| state.leads().then_some(())).await
    }
}

/// The progress of a Raft group's log, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The last vote on this node's disk. On a leader, this is the vote that elected it, and
    /// `members` shows the acknowledgements received since that election.
    pub vote: Ballot,
    /// The current term, which may not be on disk yet.
    pub term: u64,
    pub leader: Option<NodeId>,
    pub last_log_index: Option<u64>,
    /// The last entry that this node knows to be committed.
    pub committed: Option<LogId>,
    /// The last log index that this node's newest snapshot covers.
    pub snapshot_log_index: Option<u64>,
    /// The progress of the members, this node included; `None` unless this node leads.
    pub members: Option<BTreeMap<NodeId, MemberProgress>>,
}

/// The progress of a member, as far as its leader knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberProgress {
    /// The last entry that the member is known to have; `None` if there is none.
    pub matched: Option<LogId>,
    /// The age of the newest request that the member has acknowledged; `None` if there is none.
    pub since_contact: Option<Duration>,
}
