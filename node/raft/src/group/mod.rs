//! A partition's Raft group as the rest of the node sees it: its state in plain types, and
//! its operations.

mod membership;
mod offer;
mod status;
mod succession;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use huntlog_ids::{NodeId, PartitionId};
use huntlog_machine::Machine;
use huntlog_storage::Storage;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Instant as _, ServerState};
use parking_lot::RwLock;
use tokio::sync::watch;

use super::contacts::Contacts;
use super::following::Following;
use super::leading::{Leading, Obstacle, lacks_entries};
use super::loader::Loader;
use super::log_store::LogStore;
use super::machine_rules::MachineRules;
use super::network::PeerNetwork;
use super::options::{RaftTimings, raft_options};
use super::peer_service::PeerRaft;
use super::peers::Peers;
use super::proposal::{Proposal, Stopped, stopped};
use super::snapshot_source::SnapshotSource;
use super::state_machine::{ApplyObserver, Raft, StateMachine};
use super::types::{EntryData, Responder, TypeConfig, ballot, plain_log_id};
use crate::limits;
pub use status::{Leadership, MemberProgress, Progress, RaftStatus, RaftWatch, Role};
use timers::Elections;

/// A running Raft group's handle. Clones share the group.
#[derive(Clone)]
pub struct RaftGroup {
    raft: Raft,
    node_id: NodeId,
    timings: RaftTimings,
    peer_raft: PeerRaft,
    contacts: Arc<Contacts>,
    network: PeerNetwork,
    snapshots: Arc<SnapshotSource>,
    leading: Arc<Leading>,
    loader: Arc<Loader>,
    elections: Arc<Elections>,
    watch: RaftWatch,
    is_shut_down: Arc<AtomicBool>,
    /// A channel that closes when the state machine is dropped, after which no more entries are
    /// applied.
    applying: watch::Receiver<()>,
}

/// The parts from which a Raft group is started.
pub struct RaftGroupParts {
    pub partition: PartitionId,
    pub node_id: NodeId,
    pub cluster_name: String,
    pub timings: RaftTimings,
    pub storage: Storage,
    pub peers: Arc<Peers>,
    /// The machine that the log is applied to. Nothing has been applied to it yet.
    pub machine: Arc<RwLock<Machine>>,
    /// The rules that `machine` was made with.
    pub rules: MachineRules,
    /// Whether to load `machine` even if there is nothing to apply; see [`Loader`].
    pub loads: bool,
    pub observer: Arc<dyn ApplyObserver>,
}

/// The reason why a Raft group does not start.
#[derive(Debug, thiserror::Error)]
pub enum RaftStartError {
    #[error("the raft timers are inconsistent: {0}; correct the [raft] section")]
    Timings(String),
    #[error("{0}")]
    Raft(String),
}

impl RaftGroup {
    /// Joins the Raft group from the stored state: restores the newest snapshot, and reapplies
    /// the entries committed after it.
    ///
    /// # Errors
    /// When the timers contradict each other, or the stored state cannot be restored.
    pub async fn start(parts: RaftGroupParts) -> Result<Self, RaftStartError> {
        Self::start_boxed(parts).await
    }

    /// An unboxed future is compiled in each crate that polls it, and this one includes openraft's core.
    #[inline(never)]
    fn start_boxed(parts: RaftGroupParts) -> BoxFuture<'static, Result<Self, RaftStartError>> {
        Box::pin(async move {
            let options = raft_options(&parts.cluster_name, parts.timings)
                .map_err(|error| RaftStartError::Timings(error.to_string()))?;
            let log = parts.storage.partition(parts.partition);
            let state_machine = StateMachine::new(
                parts.machine,
                parts.partition,
                parts.storage.clone(),
                parts.observer.clone(),
                parts.rules,
                parts.loads,
            );
            let (applying, loader) = (state_machine.watch(), state_machine.loader());
            let source = state_machine.snapshot_source();
            let contacts = Arc::<Contacts>::default();
            let leading = Arc::new(Leading::new(parts.timings, contacts.clone()));
            let network = PeerNetwork {
                peers: parts.peers.clone(),
                partition: parts.partition,
                timings: parts.timings,
                contacts: contacts.clone(),
                leading: leading.clone(),
                snapshots: source.clone(),
                observer: parts.observer,
            };
            let term = log.vote().map_or(0, |vote| vote.term);
            let log = LogStore::new(log);
            let backoff = log.backoff.clone();
            let raft = Raft::new(parts.node_id, options, network.clone(), log, state_machine)
                .await
                .map_err(|fatal| RaftStartError::Raft(fatal.to_string()))?;
            source.note_started();
            // Wait for the stored term to appear in the metrics. Until its core has run once, Raft
            // reports term 0, as if the node had forgotten its vote.
            raft.wait(None)
                .metrics(|metrics| metrics.current_term >= term, "the term is known")
                .await
                .map_err(|error| RaftStartError::Raft(error.to_string()))?;
            Ok(Self {
                peer_raft: PeerRaft::new(
                    raft.clone(),
                    &parts.storage,
                    parts.partition,
                    parts.peers.clone(),
                    Following::new(parts.timings, parts.peers.slow_transfers.clone()),
                    backoff,
                ),
                watch: RaftWatch::start(raft.server_metrics()),
                raft,
                node_id: parts.node_id,
                timings: parts.timings,
                contacts,
                network,
                snapshots: source,
                leading,
                loader,
                elections: Arc::default(),
                is_shut_down: Arc::default(),
                applying,
            })
        })
    }

    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    pub fn leadership(&self) -> Leadership {
        let state = self.state();
        match state.leader {
            Some(leader) if leader == self.node_id => Leadership::Local,
            Some(leader) => match state.node(leader) {
                Some(node) => Leadership::Remote {
                    id: leader,
                    node: node.clone(),
                },
                None => Leadership::Unknown,
            },
            None => Leadership::Unknown,
        }
    }

    /// Returns the handler of the peers' requests to this Raft group.
    pub fn peer_raft(&self) -> &PeerRaft {
        &self.peer_raft
    }

    /// Returns the loader of this Raft group's state machine.
    pub fn loader(&self) -> &Loader {
        &self.loader
    }

    pub fn state(&self) -> RaftStatus {
        self.watch.state()
    }

    pub fn watch(&self) -> RaftWatch {
        self.watch.clone()
    }

    pub fn progress(&self) -> Progress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let since_contact = |id: &NodeId| {
            let sent = self.contacts.of_node(metrics.vote.leader_id, *id);
            sent.map(|sent| sent.age())
        };
        // openraft keeps a leader's replication metrics after its core task has ended, so
        // they are valid only while the state is `Leader`.
        let leads = metrics.state == ServerState::Leader;
        let replication = metrics.replication.as_ref().filter(|_| leads);
        let members = replication.map(|replication| {
            let progress = replication.iter().map(|(id, matched)| {
                let progress = MemberProgress {
                    matched: matched.as_ref().map(plain_log_id),
                    since_contact: since_contact(id),
                };
                (*id, progress)
            });
            progress.collect()
        });
        Progress {
            vote: ballot(&metrics.vote),
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_log_index: metrics.last_log_index,
            committed: metrics.local_committed.as_ref().map(plain_log_id),
            snapshot_log_index: metrics.snapshot.map(|id| id.index),
            members,
        }
    }

    /// Returns the time since a quorum last acknowledged this node as its leader; zero if
    /// this node is the only voter. `None` while it does not lead, or has not been
    /// acknowledged yet.
    pub fn quorum_contact_age(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        if metrics.membership_config.voter_ids().eq([metrics.id]) {
            return Some(Duration::ZERO);
        }
        let membership = metrics.membership_config.membership();
        let sent = self.contacts.of_quorum(metrics.vote.leader_id, membership);
        sent.map(|sent| sent.age())
    }

    /// Returns the time for which the leader's lease has been running on this node; `None` if it has
    /// heard from no leader since it started, or if an election has begun since then.
    pub fn lease_age(&self) -> Option<Duration> {
        let contact = self.raft.metrics().borrow_watched().last_leader_contact;
        contact.map(|at| at.elapsed())
    }

    /// Returns the time since this node last heard from a leader that had a quorum, or had one
    /// itself; `None` if it has not since it started.
    pub fn leader_contact_age(&self) -> Option<Duration> {
        let own = self.quorum_contact_age();
        own.or_else(|| self.peer_raft.following.contact_age())
    }

    /// Returns whether `node` has shown within `age` that it is alive, by a heartbeat or a response to
    /// one.
    pub fn has_heard_from(&self, node: NodeId, age: Duration) -> bool {
        self.contacts.intake(node).responded_within(age)
            || self.peer_raft.following.accepted_within(node, age)
    }

    /// Sets the leader that this node cannot call. The responses to its heartbeats report that.
    pub fn report_uncallable(&self, leader: Option<NodeId>) {
        *self.peer_raft.following.uncallable.lock() = leader;
    }

    /// Returns the voters that report that they cannot call this leader, if they are a quorum
    /// together with the silent ones.
    pub fn quorum_that_cannot_call(&self) -> Option<BTreeSet<NodeId>> {
        let voters = Some(self.state()).filter(RaftStatus::leads)?.voters();
        let (mut reporting, mut silent) = (BTreeSet::new(), 0);
        for id in voters.iter().filter(|id| **id != self.node_id) {
            let intake = self.contacts.intake(*id);
            if !intake.responded_within(self.timings.quorum_timeout()) {
                silent += 1;
            } else if intake.cannot_call && !planted!(UncallableLeaderStays) {
                reporting.insert(*id);
            }
        }
        let is_quorum = 2 * (reporting.len() + silent) > voters.len();
        (is_quorum && !reporting.is_empty()).then_some(reporting)
    }

    /// Returns the greatest possible age of this node's state, given that it has applied `applied`
    /// entries; `None` if it has not been current since it started.
    pub fn staleness(&self, applied: u64) -> Option<Duration> {
        self.review_leadership();
        let age = self.peer_raft.following.staleness(applied)?;
        // The only voter is always current.
        Some(
            self.quorum_contact_age()
                .filter(Duration::is_zero)
                .unwrap_or(age),
        )
    }

    /// Returns the leader, if it has committed more than the `applied` entries, and this node has
    /// neither applied nor received anything for seconds. Call it several times a second.
    pub fn stalled_behind(&self, applied: u64) -> Option<NodeId> {
        let leader = self.state().leader.filter(|id| *id != self.node_id);
        let awaits = leader.is_some_and(|id| !self.peer_raft.is_receiving(id));
        let is_stalled = self.peer_raft.following.is_stalled(applied, awaits);
        leader.filter(|_| is_stalled)
    }

    /// Returns the voters that have kept this leader from committing its entries for seconds, each
    /// with the cause; none if commits go on or a transfer makes progress.
    pub fn obstacles(&self) -> BTreeMap<NodeId, Obstacle> {
        self.leading.obstacles()
    }

    /// Returns why a member of the Raft group that this node leads makes no progress, if it makes
    /// none.
    pub fn obstacle_of(&self, member: NodeId) -> Option<Obstacle> {
        let metrics = self.raft.metrics();
        self.leading.obstacle_of(&metrics.borrow_watched(), member)
    }

    /// Proposes an entry in the state machine's encoding. `proposal` always learns the
    /// outcome.
    pub async fn propose(&self, entry: Bytes, proposal: impl Proposal) {
        let responder = Responder::new(proposal);
        let written = self.raft.client_write_ff(EntryData(entry), Some(responder));
        if let Err(stopped) = written.await {
            tracing::debug!(%stopped, "a proposal failed because Raft has stopped");
        }
    }

    /// Hands leadership to `target`, and does not wait for `target` to take it. Does nothing and
    /// returns `false` if `target` is not a voter, or is being removed. Such a transfer would
    /// only stop this leader until an election.
    pub async fn transfer_leader(&self, target: NodeId) -> Result<bool, Stopped> {
        if !self.state().members().voters_to_be.contains(&target) {
            return Ok(false);
        }
        // The target refuses unless it syncs the last entry within an election timeout.
        let synced = self.wait(|metrics| !lacks_entries(metrics, target));
        let limit = self.election_step_time().min(limits::PEER_RESPONSE_TIMEOUT);
        drop(tokio::time::timeout(limit, synced).await);
        self.peer_raft.backoff.note_transfer();
        let begun = self.raft.trigger().transfer_leader(target).await;
        begun.map(|()| true).map_err(stopped)
    }

    /// Starts a snapshot, unless one is being written.
    pub async fn take_snapshot(&self) -> Result<(), Stopped> {
        self.raft.trigger().snapshot().await.map_err(stopped)
    }

    /// Waits for a snapshot of the state at log index `index`, or a later one.
    pub async fn wait_snapshot(&self, index: u64) -> Result<(), Stopped> {
        let newest = |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.snapshot;
        self.wait(|metrics| newest(metrics).is_some_and(|id| id.index >= index))
            .await
    }

    /// Returns whether a follower is being sent a snapshot. It needs the entries after that
    /// snapshot next.
    pub fn sends_snapshot(&self) -> bool {
        self.snapshots.has_transfers()
    }

    /// Purges the log through `index`, which a snapshot covers.
    pub async fn purge(&self, index: u64) -> Result<(), Stopped> {
        self.snapshots.note_purge(index);
        self.raft
            .trigger()
            .purge_log(index)
            .await
            .map_err(stopped)?;
        self.wait(|metrics| metrics.purged.is_some_and(|id| id.index >= index))
            .await
    }

    async fn wait(
        &self,
        reached: impl Fn(&openraft::RaftMetrics<TypeConfig>) -> bool,
    ) -> Result<(), Stopped> {
        let mut metrics = self.raft.metrics();
        while !reached(&metrics.borrow_watched()) {
            let changed = metrics.changed().await;
            changed.map_err(|_| Stopped::ended())?;
        }
        Ok(())
    }

    /// Returns why Raft has ended on this node; `None` if it was shut down on request.
    pub fn why_ended(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        match &metrics.borrow_watched().running_state {
            Err(Fatal::Stopped) if self.is_shut_down.load(Ordering::SeqCst) => None,
            // The core also stops without an error if it finds the state machine gone.
            Err(Fatal::Stopped) => {
                Some("its state machine has ended; see the log above".to_owned())
            }
            Err(fatal) => Some(fatal.to_string()),
            // A Raft core that panics records no error.
            Ok(()) => Some(
                "its core task exited without an error, probably after a panic; see the log above"
                    .to_owned(),
            ),
        }
    }

    pub async fn shutdown(&self) -> Result<(), Stopped> {
        self.is_shut_down.store(true, Ordering::SeqCst);
        let ended = self.raft.shutdown().await;
        // Wait for the state machine: after Raft's core has ended it still applies the
        // entries that it was given, and needs the storage for that.
        let mut applying = self.applying.clone();
        let _closed = tokio::time::timeout(limits::APPLY_REST_TIMEOUT, applying.changed()).await;
        ended.map_err(|error| Stopped(format!("{error:?}")))
    }
}
