//! Tests of the guards against known faults of openraft. Each runs one real group, and plays its
//! peers with constructed requests.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use huntlog_machine::{ApplyError, LevelRange, Limits, Machine};
use huntlog_proto::peer;
use huntlog_proto::peer::install_snapshot_request::Part;
use huntlog_storage::{BatchStats, Options, Storage};
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use parking_lot::{Mutex, RwLock};
use tempfile::TempDir;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use crate::log_store::LogStore;
use crate::peer_wire::{append_to_proto, log_id_to_proto, snapshot_meta_to_proto, vote_to_proto};
use crate::snapshot::{SnapshotFile, chunks, encode_meta};
use crate::types::{Entry, LogId, Payload, SnapshotMeta, Vote, plain_log_id, raft_log_id};
use crate::{
    AppliedEntry, ApplyObserver, LocalIdentity, MachineRules, MemberNode, NodeId, PartitionId,
    Peers, RaftGroup, RaftGroupParts, RaftTimings, Tcp,
};

const PARTITION: PartitionId = PartitionId(0);
const OWN: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);
const PATIENCE: Duration = Duration::from_secs(30);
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
    group: RaftGroup,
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

impl Node {
    async fn start() -> Self {
        let dir = TempDir::new().expect("a directory");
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
        let group = RaftGroup::start(RaftGroupParts {
            partition: PARTITION,
            node_id: OWN,
            cluster_name: "test".to_owned(),
            timings: RaftTimings {
                heartbeat_ms: 30,
                election_min_ms: 100,
                election_max_ms: 200,
            },
            storage: storage.clone(),
            peers: Arc::new(Peers::new(LocalIdentity::default(), Arc::new(Tcp))),
            machine: machine.clone(),
            rules,
            observer: restore.clone(),
        });
        Self {
            group: group.await.expect("it starts"),
            machine,
            storage,
            sync,
            restore,
            _dir: dir,
        }
    }

    /// Sends `request` on a task of its own.
    fn append(&self, request: peer::AppendEntriesRequest) -> impl Future<Output = ()> + use<> {
        let raft = self.group.peer_raft().clone();
        let sent = tokio::spawn(async move { raft.append_entries(request).await });
        async {
            sent.await.expect("no panic").expect("a response");
        }
    }

    /// Sends a snapshot of the blank entries through `index`, as the leader of `term`.
    async fn install(&self, term: u64, index: u64) -> Result<(), tonic::Status> {
        let dir = TempDir::new().expect("a directory");
        let (sender, _) = Storage::open(dir.path(), Options::default()).expect("a fresh directory");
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
        let installed = self.group.peer_raft().install_snapshot(start, parts);
        installed.await.map(drop)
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
        timeout(PATIENCE, applied).await.expect("it is applied");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commit_index_of_a_later_leader_commits_nothing() {
    let mut of_successor = log_id(9);
    of_successor.leader_id.term = 2;
    let sent = AppendEntriesRequest {
        vote: Vote::new_committed(1, LEADER),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: Some(of_successor),
    };
    assert_eq!(append_to_proto(&sent, None, PARTITION).leader_commit, None);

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
    let second = timeout(PATIENCE, node.install(2, 40)).await;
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
    let first_sync = node.sync.hold();
    let first = node.append(entries(1..=3, None));
    node.sync.reached.notified().await;

    // The entries that make the snapshot needless arrive after it, and are synced later.
    let mut installed = std::pin::pin!(node.install(1, 5));
    let early = timeout(5 * MOMENT, &mut installed).await;
    assert!(early.is_err(), "{early:?}");
    let second = node.append(entries(4..=10, Some(10)));
    node.await_applied(10).await;
    let second_sync = node.sync.hold();
    drop(first_sync);
    let early = timeout(MOMENT, &mut installed).await;
    assert!(early.is_err(), "{early:?}");
    drop(second_sync);
    installed.await.expect("acknowledged");
    tokio::join!(first, second);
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
async fn a_group_goes_on_after_its_disk_has_hung_for_long() {
    let node = Node::start().await;
    let held = node.sync.hold();
    // The core waits for this request's vote to be synced.
    let appended = node.append(entries(0..=0, None));
    node.sync.reached.notified().await;
    tokio::time::pause();
    sleep(Duration::from_secs(10 * 60)).await;
    tokio::time::resume();
    drop(held);
    timeout(PATIENCE, appended).await.expect("no deadlock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_handed_to_a_node_that_no_longer_votes() {
    let Node { group, .. } = &Node::start().await;
    let alone = [(OWN, MemberNode::default())];
    group.initialize(alone.into()).await.expect("initialized");
    let mut watch = group.watch();
    let leads = watch.wait_for(|state| state.leads().then_some(()));
    leads.await.expect("it runs");
    assert!(!group.transfer_leader(LEADER).await.expect("it runs"));

    let (proposal, answer) = oneshot::channel();
    let entry = huntlog_machine::EntryBuilder::new(1, None).finish();
    group.propose(entry, proposal).await;
    answer.await.expect("an answer").expect("it still leads");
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
