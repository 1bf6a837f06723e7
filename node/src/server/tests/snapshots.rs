//! Snapshots and retention on whole nodes. A node that was down for long needs entries that
//! the others have purged, so it receives a snapshot.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};

use huntlog_proto::v1;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::subscribe_request::Start;
use huntlog_raft::{NodeId, PartitionId};
use tonic::Code;
use tonic_types::StatusExt as _;

use super::*;
use crate::partition::AdminError;
use crate::telemetry::Condition;

pub(super) const HUNT: &str = "h";

/// Producer of batches of position reports.
pub(super) struct Producer {
    epoch: u64,
    sequence: u64,
}

impl Producer {
    pub(super) async fn open(nodes: &Nodes) -> Self {
        let opened = nodes.write(opening("s")).await.expect("it is committed");
        let CommandResult::SessionOpened { epoch, .. } = opened else {
            panic!("{opened:?}");
        };
        let mut producer = Self { epoch, sequence: 0 };
        let clue = huntlog_machine::Clue {
            id: "c".to_owned(),
            title: "a clue".to_owned(),
            answer_salt: bytes::Bytes::from_static(b"salt"),
            answer_hashes: vec![huntlog_machine::answer_hash(b"salt", "answer")],
            ..Default::default()
        };
        let definition = huntlog_machine::HuntDefinition {
            title: "a hunt".to_owned(),
            clues: vec![clue],
            ..Default::default()
        };
        producer
            .append(nodes, vec![EventKind::HuntCreated(Box::new(definition))])
            .await;
        producer
            .append(nodes, vec![EventKind::HuntOpened, EventKind::HuntStarted])
            .await;
        producer
    }

    async fn append(&mut self, nodes: &Nodes, kinds: Vec<EventKind>) {
        self.sequence += 1;
        let events = kinds.into_iter().map(|kind| Event {
            hunt: HUNT.to_owned(),
            player: String::new(),
            occurred_at: None,
            kind,
            metadata: Default::default(),
        });
        let command = encode_batch(&huntlog_machine::Batch {
            session: "s".to_owned(),
            epoch: self.epoch,
            sequence: self.sequence,
            expected: Vec::new(),
            events: events.collect(),
        });
        let result = nodes.write(command).await.expect("it is committed");
        let CommandResult::Batch(huntlog_machine::BatchResult::Applied(outcome)) = result else {
            panic!("{result:?}");
        };
        let accepted = |outcome| matches!(outcome, huntlog_machine::EventOutcome::Accepted { .. });
        assert!(outcome.iter().all(accepted), "{outcome:?}");
    }

    pub(super) async fn reports(&mut self, nodes: &Nodes, batches: usize, payload_bytes: usize) {
        for _ in 0..batches {
            let kind = EventKind::Custom {
                type_name: "position".to_owned(),
                payload: vec![7; payload_bytes].into(),
            };
            self.append(nodes, vec![kind; 4]).await;
        }
    }
}

fn digest(nodes: &Nodes, id: NodeId) -> huntlog_machine::DigestCheck {
    let digest = nodes.partition(id).replica().digest_check();
    digest.expect("something is applied")
}

/// Makes `id` take a snapshot and purge the log that the snapshot covers.
pub(super) async fn purge(nodes: &Nodes, id: NodeId) {
    let partition = nodes.partition(id);
    let taken = partition.take_snapshot(TIMEOUT).await.expect("taken");
    partition
        .raft()
        .purge(taken.log_index)
        .await
        .expect("Raft runs");
    let purged = async {
        while partition.replica().log().last_purged().map(|id| id.index) != Some(taken.log_index) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, purged)
        .await
        .expect("the log is purged");
}

/// I29: a purge that never ended would stop the partition's retention.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_that_waits_for_a_silent_follower_ends_after_a_change_of_leader() {
    let mut nodes = Nodes::start(3).await;
    let (leader, followers) = (nodes.partition(nodes.leader()), nodes.followers());
    nodes.stop(followers[0]).await;
    let peer_address = (address(followers[0], &nodes.dir), 7651);
    let _silent = TcpListener::bind(peer_address).expect("the port is free");
    // Meanwhile the leader connects again, and begins to wait for a response.
    tokio::time::sleep(huntlog_raft::limits::PEER_RECONNECT_PAUSE * 2).await;
    Producer::open(&nodes).await;
    let taken = leader.take_snapshot(TIMEOUT).await.expect("taken");

    let successors = [followers[1]].into();
    let purge = crate::partition::purge_through(leader.raft(), leader.replica(), taken.log_index);
    let (purged, transferred) = tokio::join!(
        tokio::time::timeout(TIMEOUT, purge),
        leader.lead().transfer(&successors),
    );
    transferred.expect("it leads");
    purged.expect("in time").expect("Raft runs");
    nodes.stop_all().await;
}

pub(super) fn client(id: NodeId, nodes: &Nodes) -> EventServiceClient<tonic::transport::Channel> {
    let address = address(id, &nodes.dir);
    let endpoint = Endpoint::from_shared(format!("http://{address}:7650"));
    EventServiceClient::new(endpoint.expect("an address").connect_lazy())
}

/// Reads from node `id`, starting at `from_offset`, and returns the events' offsets. Retries
/// while the node does not know yet which member keeps the events.
pub(super) async fn read(
    nodes: &Nodes,
    id: NodeId,
    from_offset: u64,
) -> Result<Vec<u64>, tonic::Status> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let answer = read_once(nodes, id, from_offset).await;
        match &answer {
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            _ => return answer,
        }
    }
}

async fn read_once(nodes: &Nodes, id: NodeId, from_offset: u64) -> Result<Vec<u64>, tonic::Status> {
    let request = v1::ReadRequest {
        from_offset,
        ..Default::default()
    };
    let mut messages = client(id, nodes).read(request).await?.into_inner();
    let mut offsets = Vec::new();
    while let Some(message) = messages.message().await? {
        offsets.extend(message.events.iter().map(|event| event.offset));
    }
    Ok(offsets)
}

/// Starts a cluster, and stops one follower until the others have purged the entries that it
/// lacks. Then restarts the follower, so that it receives a snapshot. The returned id is the
/// follower's.
async fn with_a_snapshot_sent(payload_bytes: usize) -> (Nodes, Producer, NodeId) {
    let mut nodes = Nodes::start(3).await;
    let mut producer = Producer::open(&nodes).await;
    producer.reports(&nodes, 5, 100).await;
    let away = nodes.followers()[0];
    nodes.ready(away).await;
    nodes.stop(away).await;
    producer.reports(&nodes, 50, payload_bytes).await;
    for id in nodes.running.keys().copied().collect::<Vec<_>>() {
        nodes.ready(id).await;
        purge(&nodes, id).await;
    }
    nodes.start_node(away, NodeId(3).0).await;
    nodes.ready(away).await;
    (nodes, producer, away)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_away_for_long_is_sent_a_snapshot() {
    let (nodes, mut producer, away) = with_a_snapshot_sent(100).await;
    let log = nodes.partition(away).replica().log().clone();
    let leader = nodes.partition(nodes.leader());
    let purged = leader.replica().log().last_purged();
    assert!(purged.is_some());
    // Once openraft has installed a snapshot, it purges the entries that the snapshot
    // covers.
    let began = async {
        while log.last_purged() != purged {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, began)
        .await
        .expect("it began with the snapshot");

    // The node takes part again: it applies new entries, and can lead.
    producer.reports(&nodes, 3, 100).await;
    nodes.ready(away).await;
    for id in 1..=3 {
        nodes.ready(NodeId(id)).await;
    }
    let expected = digest(&nodes, nodes.leader());
    for id in 1..=3 {
        assert_eq!(digest(&nodes, NodeId(id)), expected, "node {id}, I7");
    }
    leader
        .lead()
        .transfer(&BTreeSet::from([away]))
        .await
        .expect("it has everything");
    nodes.ready(away).await;
    // I3: the session came with the snapshot.
    producer.reports(&nodes, 1, 100).await;
    nodes.stop_all().await;
}

/// A node whose log begins after a snapshot gets earlier events from another node.
#[tokio::test(flavor = "multi_thread")]
async fn events_before_the_snapshot_come_from_another_node() {
    let (nodes, mut producer, away) = with_a_snapshot_sent(10_000).await;
    producer.reports(&nodes, 3, 100).await;
    let end = nodes
        .partition(nodes.leader())
        .replica()
        .tail()
        .mark()
        .end_offset;
    nodes.ready(away).await;
    let own = nodes.partition(away).earliest_offset().await.expect("read");
    assert!(own > 0, "it does not have them itself");

    let all: Vec<u64> = (0..end).collect();
    assert_eq!(read(&nodes, away, 0).await.expect("forwarded"), all);
    assert_eq!(
        read(&nodes, away, own).await.expect("its own"),
        all[usize::try_from(own).expect("small")..]
    );

    // A stale read uses this node's own copy, which lacks the events.
    let stale = v1::ReadRequest {
        consistency: Some(v1::Consistency {
            level: Some(v1::consistency::Level::Stale(v1::Stale::default())),
        }),
        ..Default::default()
    };
    let refused = client(away, &nodes).read(stale).await;
    let refused = refused.expect_err("it goes nowhere");
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");

    let request = v1::SubscribeRequest {
        start: Some(Start::FromOffset(0)),
        ..Default::default()
    };
    let mut messages = client(away, &nodes)
        .subscribe(request)
        .await
        .expect("forwarded")
        .into_inner();
    let mut offsets = Vec::new();
    while offsets.len() < all.len() {
        let message = tokio::time::timeout(TIMEOUT, messages.message()).await;
        let message = message.expect("in time").expect("it goes on");
        let events = message.expect("it does not end").events;
        offsets.extend(events.iter().map(|event| event.offset));
    }
    assert_eq!(offsets, all);
    drop(messages);
    nodes.stop_all().await;
}

/// Each node deletes its oldest segments by itself, once a snapshot covers them. A node
/// that was down in the meantime receives that snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn retention_deletes_the_oldest_segments() {
    const KEPT_BYTES: u64 = 70 << 20;
    let mut nodes = Nodes::start_with(3, |config| {
        config.retention.max_bytes = KEPT_BYTES;
    })
    .await;
    let mut producer = Producer::open(&nodes).await;
    let away = nodes.followers()[0];
    nodes.ready(away).await;
    nodes.stop(away).await;
    let staying: Vec<NodeId> = nodes.running.keys().copied().collect();
    // The first segment of 64 MiB exceeds the limit, so each node takes a snapshot as the
    // base of the remaining history.
    producer.reports(&nodes, 76, 256 << 10).await;
    for id in &staying {
        let based = async {
            while nodes.running[id]
                .storage
                .snapshots()
                .newest(PartitionId(0))
                .is_none()
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, based)
            .await
            .expect("a snapshot is taken");
    }
    // Once the second segment is closed, the first is deleted.
    producer.reports(&nodes, 74, 256 << 10).await;
    let mut earliest = u64::MAX;
    for id in staying {
        let given_up = async {
            loop {
                // Segments are deleted a moment after their events can no longer be read.
                let offset = nodes.partition(id).earliest_offset().await.expect("read");
                let (segments, _) = nodes.partition(id).replica().log().segments();
                let bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
                if offset > 0 && bytes < KEPT_BYTES {
                    return offset;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let offset = tokio::time::timeout(TIMEOUT, given_up)
            .await
            .expect("the retention is applied");
        earliest = earliest.min(offset);
    }
    nodes.start_node(away, NodeId(3).0).await;
    nodes.ready(away).await;
    producer.reports(&nodes, 1, 100).await;
    for id in 1..=3 {
        nodes.ready(NodeId(id)).await;
        assert_eq!(
            digest(&nodes, NodeId(id)),
            digest(&nodes, nodes.leader()),
            "node {id}, I7"
        );
    }
    let refused = read(&nodes, away, 0).await.expect_err("it is gone");
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
    let offsets = read(&nodes, away, earliest).await.expect("forwarded");
    assert_eq!(offsets.first(), Some(&earliest));
    assert!(offsets.windows(2).all(|pair| pair[0] + 1 == pair[1]), "I5");
    nodes.stop_all().await;
}

/// Damages the newest snapshot of `id`, which must be stopped.
fn damage_newest_snapshot(nodes: &Nodes, id: NodeId) {
    let dir = nodes.dir.path().join(format!("node{id}/data/snapshots"));
    let entries = std::fs::read_dir(dir).expect("there are snapshots");
    let paths = entries.map(|entry| entry.expect("readable").path());
    let snapshots = paths.filter(|path| path.extension().is_some_and(|e| e == "snapshot"));
    damage_snapshot(&snapshots.max().expect("there is one"));
}

/// Flips a bit in the state of a snapshot, which comes after its header.
pub(super) fn damage_snapshot(file: &std::path::Path) {
    let mut bytes = std::fs::read(file).expect("readable");
    let within = bytes.len() * 3 / 4;
    bytes[within] ^= 1;
    std::fs::write(file, bytes).expect("written");
}

/// The node still has the purged entries as history, so it rebuilds the lost snapshot by
/// applying them to an older state.
#[tokio::test(flavor = "multi_thread")]
async fn without_its_newest_snapshot_a_node_starts_from_the_history_it_keeps() {
    let mut nodes = Nodes::start(1).await;
    let mut producer = Producer::open(&nodes).await;
    // The first time there is no older snapshot, the second time there is one.
    for _ in 0..2 {
        producer.reports(&nodes, 5, 100).await;
        purge(&nodes, NodeId(1)).await;
        let before = digest(&nodes, NodeId(1));
        let members = nodes.partition(NodeId(1)).raft().state().members();
        nodes.stop(NodeId(1)).await;
        damage_newest_snapshot(&nodes, NodeId(1));
        nodes.start_node(NodeId(1), 1).await;
        nodes.ready(NodeId(1)).await;
        let snapshots = nodes.running[&NodeId(1)]
            .storage
            .snapshots()
            .list(PartitionId(0));
        let log = nodes.partition(NodeId(1)).replica().log().clone();
        let newest = snapshots.last().map(|info| info.log_id);
        assert_eq!(newest, log.last_purged(), "made anew");
        let digests = nodes.partition(NodeId(1));
        let digests = digests.replica().machine().view().digest_at(before.index);
        assert_eq!(digests, Some(before.digest), "I7");
        assert_eq!(nodes.partition(NodeId(1)).raft().state().members(), members);
    }
    producer.reports(&nodes, 1, 100).await;
    nodes.stop_all().await;
}

/// I12: the node has nothing from which to derive its state.
#[tokio::test(flavor = "multi_thread")]
async fn without_snapshot_and_history_a_node_refuses_its_directory() {
    let mut nodes = Nodes::start(1).await;
    let mut producer = Producer::open(&nodes).await;
    producer.reports(&nodes, 5, 100).await;
    purge(&nodes, NodeId(1)).await;
    let log = nodes.partition(NodeId(1)).replica().log().clone();
    let purged = log.last_purged().expect("it is purged").index;
    let (done, released) = tokio::sync::oneshot::channel();
    log.release_history(purged + 1, Box::new(move |result| drop(done.send(result))));
    released.await.expect("an answer").expect("released");
    drop(log);
    nodes.stop(NodeId(1)).await;
    damage_newest_snapshot(&nodes, NodeId(1));
    // The first start sets the damaged snapshot aside and fails. The second start must fail
    // too.
    for _ in 0..2 {
        nodes.start_node(NodeId(1), 1).await;
        let error = nodes.failure(NodeId(1)).await;
        nodes.stop(NodeId(1)).await;
        assert!(
            matches!(&error, NodeError::Partition(error) if error.is_lasting()),
            "{error}"
        );
        for output in [
            ".snapshot",
            &format!("entries 0 to {purged} of partition 0 are missing"),
            "rejoin the cluster under a new node id",
        ] {
            assert!(error.to_string().contains(output), "{output:?}: {error}");
        }
    }
}

/// Restarts a node of two partitions after `spoil` has changed the state in the only snapshot of
/// `id`. The file's checksums are right. Returns the nodes and the file.
async fn restart_with_spoiled_snapshot(
    id: PartitionId,
    keeps_history: bool,
    spoil: fn(&mut Vec<u8>),
) -> (Nodes, std::path::PathBuf) {
    let mut nodes = Nodes::start_with(1, |config| config.cluster.partitions = 2).await;
    nodes.have_lead(id.0, NodeId(1)).await;
    let node = &nodes.running[&NodeId(1)];
    let partition = node.cluster.partitions().get(id).expect("it runs");
    let opened = partition.submit(opening("s")).expect("it leads");
    opened.await.expect("a response").expect("it is applied");
    partition.take_snapshot(TIMEOUT).await.expect("taken");

    let (log, store) = (node.storage.partition(id), node.storage.snapshots());
    let info = store.newest(id).expect("there is one");
    let (mut reader, mut state) = (store.open(&info).expect("opened"), Vec::new());
    reader.read_to_end(&mut state).expect("read");
    spoil(&mut state);
    let writer = store.create(id, info.log_id, reader.meta().clone());
    let mut writer = writer.expect("created");
    writer.write_all(&state).expect("written");
    writer.finish().expect("finished");
    log.purge(info.log_id, Box::new(drop));
    if !keeps_history {
        log.release_history(info.log_id.index + 1, Box::new(drop));
    }
    drop((partition, log, store, reader));
    nodes.stop(NodeId(1)).await;
    let report = nodes.inspect(NodeId(1));
    let verdict = if keeps_history { "repairs" } else { "refuses" };
    assert!(
        report.contains(&format!("not sound: a node {verdict}")),
        "{report}"
    );
    nodes.start_node(NodeId(1), 1).await;
    (nodes, info.path)
}

/// Partition 0 is loaded while Raft starts. Of the others, Raft's start loads only the head.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_does_not_load_is_rebuilt_or_stops_only_its_partition() {
    let in_head: fn(&mut Vec<u8>) = |state| state[0] ^= 1;
    let at_end: fn(&mut Vec<u8>) = |state| state.truncate(state.len() - 1);
    for (id, spoil) in [(0, at_end), (1, in_head), (1, at_end)] {
        for keeps_history in [true, false] {
            let id = PartitionId(id);
            let (nodes, file) = restart_with_spoiled_snapshot(id, keeps_history, spoil).await;
            let partitions = nodes.running[&NodeId(1)].cluster.partitions().clone();
            let started = tokio::time::timeout(TIMEOUT, partitions.started()).await;
            for partition in started.expect("the node starts").values() {
                nodes.have_lead(partition.id().0, NodeId(1)).await;
                let opened = partition.submit(opening("t")).expect("it leads");
                opened.await.expect("a response").expect("it is applied");
            }
            assert_eq!(
                file.with_extension("snapshot.damaged").exists(),
                keeps_history
            );
            match partitions.quarantined().get(&id) {
                Some(reason) => assert!(!keeps_history && reason.contains("cannot be loaded")),
                None => assert!(keeps_history),
            }
            nodes.stop_all().await;
        }
    }
}

/// No node has the events any more.
#[tokio::test(flavor = "multi_thread")]
async fn events_deleted_on_every_node_are_out_of_range() {
    let (nodes, mut producer, away) = with_a_snapshot_sent(100).await;
    producer.reports(&nodes, 3, 100).await;
    for id in 1..=3 {
        nodes.ready(NodeId(id)).await;
        let log = nodes.partition(NodeId(id)).replica().log().clone();
        let purging = async {
            while log.last_purged().is_none() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, purging)
            .await
            .expect("openraft purges what the snapshot covers");
        let purged = log.last_purged().expect("it is purged").index;
        let (done, released) = tokio::sync::oneshot::channel();
        log.release_history(
            purged + 1,
            Box::new(move |result| {
                let _ = done.send(result);
            }),
        );
        released.await.expect("an answer").expect("released");
    }
    let own = nodes.partition(away).earliest_offset().await.expect("read");
    for id in 1..=3 {
        let refused = read(&nodes, NodeId(id), own - 1)
            .await
            .expect_err("it is gone");
        assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
        let info = refused.get_details_error_info().expect("details");
        assert_eq!(info.metadata["earliest"], own.to_string());
        read(&nodes, NodeId(id), own).await.expect("it is there");
    }
    nodes.stop_all().await;
}

/// The snapshot directory is replaced by a file, so no snapshot can be written.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_snapshot_write_is_not_fatal_and_is_retried() {
    let nodes = Nodes::start(1).await;
    let mut producer = Producer::open(&nodes).await;
    let partition = nodes.partition(NodeId(1));
    let first = partition.take_snapshot(TIMEOUT).await.expect("taken");
    producer.reports(&nodes, 5, 100).await;
    let dir = nodes.dir.path().join("node1/data/snapshots");
    let away = dir.with_extension("away");
    std::fs::rename(&dir, &away).expect("moved away");
    std::fs::write(&dir, "").expect("written");

    let mut failure = partition.replica().snapshot_failure();
    let refused = partition.take_snapshot(TIMEOUT).await;
    assert!(
        matches!(refused, Err(AdminError::Snapshot(_))),
        "{refused:?}"
    );
    failure.borrow_and_update();
    let mut health = nodes.running[&NodeId(1)].health.watch();
    let warned = health.wait_for(|state| state.warnings.contains_key(&Condition::SnapshotFailed));
    let warned = tokio::time::timeout(TIMEOUT, warned).await;
    assert!(warned.expect("in time").expect("it runs").is_live());
    // The node also retries by itself, and then backs off.
    let again = tokio::time::timeout(TIMEOUT, failure.changed()).await;
    again.expect("in time").expect("it runs");
    producer.reports(&nodes, 5, 100).await;
    let newest = partition.raft().progress().snapshot_log_index;
    assert_eq!(newest, Some(first.log_index));

    std::fs::remove_file(&dir).expect("removed");
    std::fs::rename(&away, &dir).expect("moved back");
    let taken = partition.take_snapshot(TIMEOUT).await;
    assert!(taken.expect("there is a place again").log_index > first.log_index);
    let cleared = health.wait_for(|state| state.warnings.is_empty());
    let cleared = tokio::time::timeout(TIMEOUT, cleared).await;
    cleared.expect("in time").expect("it runs");
    nodes.stop_all().await;
}
