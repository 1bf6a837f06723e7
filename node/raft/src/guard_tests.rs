//! Tests against faults that openraft has or had. Each runs one real Raft group, and plays its
//! peers with constructed requests.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use huntlog_machine::{ApplyError, LevelRange, Limits, Machine};
use huntlog_proto::peer;
use huntlog_proto::peer::install_snapshot_request::Part;
use huntlog_storage::{BatchStats, Compacted, Options, Storage};
use openraft::raft::{AppendEntriesRequest, AppendError};
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use parking_lot::{Mutex, RwLock};
use tempfile::TempDir;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use crate::log_store::LogStore;
use crate::peer_wire::{
    append_result_from_proto, append_to_proto, log_id_to_proto, snapshot_meta_to_proto,
    vote_to_proto,
};
use crate::snapshot::{SnapshotFile, chunks, encode_meta};
use crate::types::{
    Entry, EntryData, LogId, Membership, Payload, SnapshotMeta, Vote, plain_log_id, raft_log_id,
    raft_nodes,
};
use crate::{
    AppliedEntry, ApplyObserver, LocalIdentity, MachineRules, MemberNode, MembersChange, NodeId,
    PartitionId, Peers, RaftGroup, RaftGroupParts, RaftTimings, Tcp,
};

const PARTITION: PartitionId = PartitionId(0);
const OWN: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which a test waits for something that must not happen. If it is too short, the
/// test is weaker but does not fail.
const MOMENT: Duration = Duration::from_millis(200);

/// A place at which a test can stop one of the node's threads.
#[derive(Default)]
struct Checkpoint {
    hold: Mutex<Option<std::sync::mpsc::Receiver<()>>>,
    reached: Notify,
}

impl Checkpoint {
    /// Stops the next thread that passes, until the returned value is dropped.
    fn hold(&self) -> impl Sized + use<> {
        let (release, hold) = std::sync::mpsc::channel();
        *self.hold.lock() = Some(hold);
        release
    }

    fn pass(&self) {
        let hold = self.hold.lock().take();
        if let Some(hold) = hold {
            self.reached.notify_one();
            let _released = hold.recv();
        }
    }
}

impl huntlog_storage::Metrics for Checkpoint {
    fn batch_synced(&self, _: &BatchStats) {
        self.pass();
    }
}

impl ApplyObserver for Checkpoint {
    fn applied(&self, _: AppliedEntry, _: &Machine, _: Duration) {}
    fn failed(&self, _: &ApplyError) {}
    fn installed(&self, _: &Machine) {
        crate::blocking::in_place(|| self.pass());
    }
    fn snapshot_begun(&self) {}
    fn snapshot_built(&self, _: &huntlog_ids::LogId, _: u64, _: Duration) {}
    fn snapshot_failed(&self, _: &io::Error) {}
}

struct Node {
    raft: RaftGroup,
    machine: Arc<RwLock<Machine>>,
    storage: Storage,
    /// Passed after each sync of the log, before anybody learns of it.
    sync: Arc<Checkpoint>,
    /// Passed at the end of a snapshot's installation.
    restore: Arc<Checkpoint>,
    _dir: TempDir,
}

/// Returns the id of an entry of the first term.
fn log_id(index: u64) -> LogId {
    raft_log_id(huntlog_ids::LogId {
        term: 1,
        node_id: LEADER,
        index,
    })
}

fn request(term: u64, prev: Option<u64>, commit: Option<LogId>) -> peer::AppendEntriesRequest {
    peer::AppendEntriesRequest {
        vote: Some(vote_to_proto(&Vote::new_committed(term, LEADER))),
        prev_log_id: prev.map(|index| log_id_to_proto(&log_id(index))),
        leader_commit: commit.as_ref().map(log_id_to_proto),
        ..Default::default()
    }
}

/// Returns a request of the first term with blank entries.
fn entries(indexes: RangeInclusive<u64>, commit: Option<u64>) -> peer::AppendEntriesRequest {
    let blank = |index| Entry {
        log_id: log_id(index),
        payload: Payload::Blank,
    };
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(1, LEADER),
        prev_log_id: indexes.start().checked_sub(1).map(log_id),
        entries: indexes.map(blank).collect(),
        leader_commit: commit.map(log_id),
    };
    append_to_proto(&request, None, PARTITION)
}

/// Writes a snapshot of the blank entries through `index`.
fn blank_snapshot(sender: &Storage, index: u64) -> (SnapshotMeta, SnapshotFile) {
    let mut machine = Machine::new(PARTITION, Limits::default());
    for id in (0..=index).map(log_id) {
        machine.apply_blank(plain_log_id(&id)).expect("in order");
    }
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(index)),
        ..SnapshotMeta::default()
    };
    let (store, id) = (sender.snapshots(), plain_log_id(&log_id(index)));
    let writer = store.create(PARTITION, id, encode_meta(&meta, 1));
    let mut writer = writer.expect("created");
    machine.view().write_to(&mut writer).expect("written");
    let file = SnapshotFile::from_store(store, writer.finish().expect("synced"));
    (meta, file)
}

impl Node {
    async fn start() -> Self {
        Self::start_in(TempDir::new().expect("a directory")).await
    }

    /// Starts a node that has dropped a replica whose log ended at `last`.
    async fn start_dropped(last: u64) -> Self {
        let dir = TempDir::new().expect("a directory");
        let (storage, _) =
            Storage::open(dir.path(), Options::default()).expect("a fresh directory");
        let marker = Compacted {
            clean_through: 0,
            dropped: Some(plain_log_id(&log_id(last))),
        };
        let saved = storage.save_compacted(&[(PARTITION, marker)].into());
        saved.expect("saved");
        storage.close().expect("closed");
        Self::start_in(dir).await
    }

    async fn start_in(dir: TempDir) -> Self {
        let (sync, restore) = (Arc::<Checkpoint>::default(), Arc::<Checkpoint>::default());
        let options = Options {
            metrics: sync.clone(),
            ..Options::default()
        };
        let (storage, _) = Storage::open(dir.path(), options).expect("a fresh directory");
        let rules = MachineRules {
            limits: Limits::default(),
            ignore_digests_through: 0,
            levels: LevelRange::SUPPORTED,
        };
        let machine = Arc::new(RwLock::new(rules.empty(PARTITION)));
        let peers = Arc::new(Peers::new(LocalIdentity::default(), Arc::new(Tcp)));
        let raft = RaftGroup::start(RaftGroupParts {
            partition: PARTITION,
            node_id: OWN,
            cluster_name: "test".to_owned(),
            timings: RaftTimings {
                heartbeat_ms: 30,
                election_min_ms: 100,
                election_max_ms: 200,
            },
            storage: storage.clone(),
            peers,
            machine: machine.clone(),
            rules,
            loads: true,
            observer: restore.clone(),
        });
        Self {
            raft: raft.await.expect("it starts"),
            machine,
            storage,
            sync,
            restore,
            _dir: dir,
        }
    }

    /// Sends `request` on a task of its own.
    fn append(&self, request: peer::AppendEntriesRequest) -> impl Future<Output = ()> + use<> {
        let raft = self.raft.peer_raft().clone();
        let sent = tokio::spawn(async move { raft.take_beat(None, request).await });
        async {
            sent.await.expect("no panic").expect("a response");
        }
    }

    /// Sends a snapshot of the blank entries through `index`, as the leader of `term`.
    async fn install(&self, term: u64, index: u64) -> Result<(), tonic::Status> {
        let dir = TempDir::new().expect("a directory");
        let (sender, _) = Storage::open(dir.path(), Options::default()).expect("a fresh directory");
        let (meta, file) = blank_snapshot(&sender, index);
        let start = peer::SnapshotStart {
            vote: Some(vote_to_proto(&Vote::new_committed(term, LEADER))),
            meta: Some(snapshot_meta_to_proto(&meta)),
            size_bytes: file.size_bytes(),
            ..Default::default()
        };
        let parts = chunks(file).map(|chunk| peer::InstallSnapshotRequest {
            part: Some(Part::Chunk(chunk)),
        });
        let parts = stream::iter(parts.collect::<Vec<_>>().await.into_iter().map(Ok));
        let installed = self.raft.peer_raft().install_snapshot(start, parts);
        installed.await.map(drop)
    }

    async fn respond(
        &self,
        request: peer::AppendEntriesRequest,
    ) -> Result<peer::AppendEntriesResponse, tonic::Status> {
        let raft = self.raft.peer_raft();
        raft.take_beat(None, request).await
    }

    /// Appends one entry of the first term.
    async fn append_one(&self, index: u64, payload: Payload, commit: Option<u64>) {
        let mut request = entries(index..=index, commit);
        request.entries[0].payload = crate::entry::encode_payload(&payload);
        self.append(request).await;
    }

    /// Returns whether the node grants its vote to node 3, whose log ends at `last`.
    async fn votes(&self, last: u64, leadership_transfer: bool) -> bool {
        let request = peer::VoteRequest {
            vote: Some(vote_to_proto(&Vote::new(2, NodeId(3)))),
            last_log_id: Some(log_id_to_proto(&log_id(last))),
            leadership_transfer,
            transfer_from: request(1, None, None).vote.filter(|_| leadership_transfer),
            ..Default::default()
        };
        let response = self.raft.peer_raft().vote(request).await;
        response.expect("a response").granted
    }

    /// Makes this node the only voter, and waits until it leads.
    async fn lead(&self) {
        let alone = [(OWN, MemberNode::default())];
        self.raft
            .initialize(alone.into())
            .await
            .expect("initialized");
        let mut watch = self.raft.watch();
        let leads = watch.wait_for(|state| state.leads().then_some(()));
        leads.await.expect("it runs");
    }

    async fn change(&self, change: MembersChange) -> Result<(), crate::ProposeError> {
        let based_on = self.raft.state().members().log_id;
        self.raft.change_members(change, based_on).await
    }

    fn applied(&self) -> Option<u64> {
        self.machine.read().view().last_applied().map(|id| id.index)
    }

    async fn await_applied(&self, index: u64) {
        let applied = async {
            while self.applied() < Some(index) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, applied).await.expect("it is applied");
    }
}

/// A node reports a received snapshot as synced before the purge of its log is. The power fails
/// between the two.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_ends_before_a_received_snapshot_starts_after_the_snapshot() {
    let (sender_dir, dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (sender, _) = Storage::open(sender_dir.path(), Options::default()).unwrap();
    let (storage, _) = Storage::open(dir.path(), Options::default()).unwrap();
    let identity = huntlog_storage::Identity {
        cluster_id: "cluster".to_owned(),
        cluster_name: "test".to_owned(),
        node_id: OWN,
        node_uuid: "node".to_owned(),
        members: Default::default(),
    };
    storage.save_identity(&identity).unwrap();
    let log = storage.partition(PARTITION);
    let blank = |index| huntlog_storage::LogEntry {
        id: plain_log_id(&log_id(index)),
        payload: crate::entry::encode_payload(&Payload::Blank),
    };
    log.append((0..=12).map(blank).collect(), Box::new(drop));
    log.wait_durable(12).unwrap();
    let (_, file) = blank_snapshot(&sender, 68);
    let receiver = storage.snapshots().receive(PARTITION, file.size_bytes());
    let mut receiver = receiver.unwrap();
    for chunk in chunks(file).collect::<Vec<_>>().await {
        receiver.write(&chunk).unwrap();
    }
    receiver.finish().unwrap().publish().unwrap();
    storage.close().unwrap();

    let node = Node::start_in(dir).await;
    assert!(!node.votes(67, false).await);
    assert!(node.votes(68, false).await);
}

/// The voters 1, 2 and 3 have moved to other nodes while node 3 was cut off, and nodes 1 and 2 have
/// dropped their replicas. Node 3 still has the old membership, so one vote would elect it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_replica_neither_votes_nor_stands_below_its_last_entry() {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("JEPSEN_BUG") {
        let bug: huntlog_planted::KnownBug = name.parse().expect("a bug");
        bug.plant().expect("the first");
    }
    let node = Node::start_dropped(9).await;
    let outdated = peer::VoteRequest {
        vote: Some(vote_to_proto(&Vote::new(2, NodeId(3)))),
        last_log_id: Some(log_id_to_proto(&log_id(8))),
        ..Default::default()
    };
    let raft = node.raft.peer_raft();
    for response in [
        raft.pre_vote(outdated.clone()).await,
        raft.vote(outdated).await,
    ] {
        let is_granted = response.is_ok_and(|it| it.granted);
        assert!(!is_granted, "I26: a dropped replica elects an outdated log");
    }
    assert!(node.votes(9, false).await);

    let node = Node::start_dropped(9).await;
    node.append(entries(0..=8, None)).await;
    assert!(!node.raft.peer_raft().may_stand());
    node.append(entries(9..=9, None)).await;
    assert!(node.raft.peer_raft().may_stand());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commit_index_of_a_later_leader_commits_nothing() {
    let mut of_successor = log_id(9);
    of_successor.leader_id.term = 2;
    let node = Node::start().await;
    node.append(entries(0..=9, Some(2))).await;
    node.append(request(1, Some(9), Some(of_successor))).await;
    node.await_applied(2).await;
    sleep(MOMENT).await;
    assert_eq!(node.applied(), Some(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_refused_while_an_abandoned_one_is_installed() {
    let node = Node::start().await;
    node.append(entries(0..=30, None)).await;
    let held = node.restore.hold();
    tokio::select! {
        ended = node.install(2, 10) => panic!("{ended:?}"),
        () = node.restore.reached.notified() => {}
    }
    // With these two requests queued between two snapshots, openraft would order an apply of
    // entries that the second snapshot has purged, and panic.
    let appends = [15, 20].map(|prev| node.append(request(2, Some(prev), None)));
    let second = timeout(TIMEOUT, node.install(2, 40)).await;
    let refused = second.expect("not queued").expect_err("refused");
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused}");
    drop(held);
    futures::future::join_all(appends).await;
    while let Err(refused) = node.install(2, 40).await {
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused}");
    }
    assert_eq!(node.applied(), Some(40));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_needless_snapshot_is_acknowledged_only_after_the_log_is_synced() {
    let node = Node::start().await;
    node.append(entries(0..=0, None)).await;
    let sync = node.sync.hold();
    let appended = node.append(entries(1..=10, Some(10)));
    node.sync.reached.notified().await;
    node.await_applied(10).await;
    let mut installed = std::pin::pin!(node.install(1, 5));
    let early = timeout(5 * MOMENT, &mut installed).await;
    assert!(early.is_err(), "{early:?}");
    drop(sync);
    installed.await.expect("acknowledged");
    appended.await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_within_the_log_does_not_stall_apply() {
    let node = Node::start().await;
    node.append(entries(0..=10, Some(2))).await;
    node.install(1, 5).await.expect("acknowledged");
    node.append(request(1, Some(10), Some(log_id(10)))).await;
    node.await_applied(10).await;
}

#[tokio::test]
async fn a_raft_group_continues_after_a_long_disk_hang() {
    let node = Node::start().await;
    let held = node.sync.hold();
    // The core waits for this request's vote to be synced.
    let appended = node.append(entries(0..=0, None));
    node.sync.reached.notified().await;
    tokio::time::pause();
    sleep(Duration::from_secs(10 * 60)).await;
    tokio::time::resume();
    drop(held);
    timeout(TIMEOUT, appended).await.expect("no deadlock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_transferred_to_a_former_voter() {
    let node = Node::start().await;
    node.lead().await;
    let raft = &node.raft;
    assert!(!raft.transfer_leader(LEADER).await.expect("it runs"));

    let (proposal, response) = oneshot::channel();
    let entry = huntlog_machine::EntryBuilder::new(1, None).finish();
    raft.propose(entry, proposal).await;
    response.await.expect("an answer").expect("it still leads");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_for_replication_never_skips_purged_entries() {
    let node = Node::start().await;
    node.append(entries(0..=10, Some(10))).await;
    node.await_applied(10).await;
    let mut log = LogStore::new(node.storage.partition(PARTITION));
    log.purge(log_id(4)).await.expect("purged");
    let mut first_from = async |start| {
        let read = log.limited_get_log_entries(start, 11).await;
        read.expect("no error").first().map(|it| it.log_id.index)
    };
    assert_eq!(first_from(5).await, Some(5));
    assert_eq!(first_from(4).await, None);
}

/// I11.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_entries_wait_for_apply_on_disk() {
    let node = Node::start().await;
    let data = Payload::Normal(EntryData(vec![1; 1 << 20].into()));
    for index in 0..4 {
        node.append_one(index, data.clone(), None).await;
    }
    let mut log = LogStore::new(node.storage.partition(PARTITION));
    let queued: Vec<_> = log.entries_stream(0..4).await.collect().await;
    assert_eq!(queued.len(), 4);
    for entry in queued {
        let entry = entry.expect("readable");
        assert!(entry.payload == Payload::Normal(EntryData(Default::default())));
        assert!(log.with_data(entry).await.expect("readable").payload == data);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_and_appends_wake_no_watcher() {
    let node = Node::start().await;
    node.append(entries(0..=0, Some(0))).await;
    sleep(MOMENT).await;
    let mut watch = node.raft.watch();
    watch.changed().await.expect("it has a new leader");
    node.append(entries(1..=5, Some(5))).await;
    node.append(request(1, Some(5), None)).await;
    assert!(timeout(MOMENT, watch.changed()).await.is_err());
    node.append(request(2, Some(5), None)).await;
    watch.changed().await.expect("it has a new term");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dormant_or_drained_replica_starts_no_election() {
    let node = Node::start().await;
    let alone = Membership::new(vec![[OWN].into()], raft_nodes([(OWN, Default::default())]));
    let alone = Payload::Membership(alone.expect("the voter is a node"));
    node.append_one(0, alone, Some(0)).await;
    for (is_dormant, elects) in [(true, true), (false, false)] {
        node.raft.set_elects(elects);
        node.raft.pace_timers(is_dormant);
        sleep(3 * MOMENT).await;
        assert_eq!(node.raft.state().vote.term, 1);
    }
    node.raft.set_elects(true);
    node.raft.pace_timers(false);
    let mut watch = node.raft.watch();
    let leads = watch.wait_for(|state| state.leads().then_some(()));
    timeout(TIMEOUT, leads)
        .await
        .expect("in time")
        .expect("it runs");
}

#[tokio::test]
async fn a_transfer_overrides_the_lease() {
    let node = Node::start().await;
    node.append(entries(0..=3, Some(3))).await;
    node.await_applied(3).await;
    node.append(request(1, Some(3), None)).await;
    assert!(!node.votes(3, false).await);
    assert!(node.votes(3, true).await);
}

#[tokio::test]
async fn a_conflict_hints_at_the_end_of_the_log() {
    let node = Node::start().await;
    node.append(entries(0..=3, None)).await;
    let response = node.respond(request(1, Some(99), None)).await;
    let mut response = response.expect("a response");
    let hint_of = |response| match append_result_from_proto(response) {
        Ok(Err(AppendError::Conflict { hint, .. })) => hint.map(|it| it.log_ids),
        other => panic!("{other:?}"),
    };
    assert_eq!(hint_of(response.clone()), Some(vec![log_id(3)]));
    response.conflict_hint.clear();
    assert_eq!(hint_of(response), None);
}

/// I31.
#[tokio::test]
async fn a_leader_that_cannot_commit_does_not_keep_a_follower_from_voting() {
    for (quorum_age_ms, link_stalled, votes) in
        [(0, false, false), (1_000, false, true), (0, true, true)]
    {
        let node = Node::start().await;
        node.append(entries(0..=3, Some(3))).await;
        for _ in 0..6 {
            sleep(MOMENT / 4).await;
            let beat = peer::AppendEntriesRequest {
                quorum_age_ms,
                link_stalled,
                ..request(1, Some(3), None)
            };
            let _ = node.respond(beat).await;
        }
        assert_eq!(node.votes(3, false).await, votes);
    }
}

/// I33.
#[tokio::test]
async fn an_append_stream_is_no_contact_with_a_quorum() {
    let node = Node::start().await;
    let (raft, beat) = (node.raft.peer_raft(), request(1, None, None));
    let response = raft.append_stream(None, beat, stream::empty()).next().await;
    response.expect("a response").expect("it is accepted");
    assert_eq!(node.raft.leader_contact_age(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_membership_change_waits_for_the_leaders_first_commit() {
    let node = Node::start().await;
    let alone = Membership::new(vec![[OWN].into()], raft_nodes([(OWN, Default::default())]));
    let alone = Payload::Membership(alone.expect("the voter is a node"));
    node.append_one(0, alone, Some(0)).await;
    // Let syncs pass one by one, until the node leads without having synced its first entry.
    let mut held = node.sync.hold();
    node.raft.pace_timers(false);
    loop {
        node.sync.reached.notified().await;
        sleep(MOMENT).await;
        if node.raft.state().leads() && node.raft.progress().last_log_index == Some(1) {
            break;
        }
        held = node.sync.hold();
    }
    let mut changed = std::pin::pin!(node.change(MembersChange::Add(LEADER, Default::default())));
    let early = timeout(MOMENT, &mut changed).await;
    assert!(early.is_err(), "{early:?}");
    drop(held);
    changed.await.expect("it is committed");
}

/// I33.
#[tokio::test]
async fn a_stalled_snapshot_transfer_does_not_count_as_progress() {
    let node = Node::start().await;
    let start = peer::SnapshotStart {
        vote: Some(vote_to_proto(&Vote::new_committed(1, LEADER))),
        meta: Some(snapshot_meta_to_proto(&SnapshotMeta::default())),
        size_bytes: 1_000,
        ..Default::default()
    };
    let (chunks, parts) = futures::channel::mpsc::unbounded();
    let raft = node.raft.peer_raft();
    let mut transfer = std::pin::pin!(raft.install_snapshot(start, parts));
    for has_chunk in [false, true] {
        assert!(timeout(MOMENT, &mut transfer).await.is_err());
        let response = node.respond(request(1, None, None)).await;
        assert_eq!(response.expect("a response").receiving, has_chunk);
        let part = Some(Part::Chunk(Default::default()));
        let chunk = peer::InstallSnapshotRequest { part };
        chunks.unbounded_send(Ok(chunk)).expect("it is open");
    }
}
