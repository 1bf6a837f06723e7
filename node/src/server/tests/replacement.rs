//! New members get the whole retained history, not only what follows the newest snapshot.

use huntlog_machine::past::Archive as _;
use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use tonic::transport::{Channel, Endpoint};

use super::retention::{SEGMENT_BYTES, SmallSegments};
use super::snapshots::{HUNT, Producer, damage_snapshot, purge, read};
use super::*;

fn channel(nodes: &Nodes, id: NodeId) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}:7650", address(id, &nodes.dir)));
    endpoint.expect("an address").connect_lazy()
}

async fn earliest_offset(nodes: &Nodes, id: NodeId) -> u64 {
    nodes.partition(id).earliest_offset().await.expect("read")
}

/// Repeats a change of the members while the leader is not ready for it.
async fn until_done<T>(mut change: impl AsyncFnMut() -> Result<T, tonic::Status>) {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(status) = change().await {
        assert!(Instant::now() < deadline, "{status}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Adds `new` through a node other than `old`, and returns that node's client once `new` is ready.
async fn add(nodes: &mut Nodes, old: NodeId, new: NodeId) -> AdminServiceClient<Channel> {
    nodes.platforms.insert(new, Arc::new(SmallSegments));
    nodes.start_node(new, 0).await;
    let staying = nodes.running.keys().find(|id| **id != old).expect("two");
    let mut admin = AdminServiceClient::new(channel(nodes, *staying));
    let ip = address(new, &nodes.dir);
    let add = v1::AddMemberRequest {
        node: Some(v1::NodeAddress {
            node_id: new.0,
            peer_address: format!("{ip}:7651"),
            client_address: format!("{ip}:7650"),
        }),
        ..Default::default()
    };
    until_done(async || admin.add_member(add.clone()).await).await;
    nodes.ready(new).await;
    admin
}

async fn replace(nodes: &mut Nodes, old: NodeId, new: NodeId) {
    let mut admin = add(nodes, old, new).await;
    let promote = v1::PromoteMemberRequest {
        node_id: new.0,
        ..Default::default()
    };
    until_done(async || admin.promote_member(promote).await).await;
    let remove = v1::RemoveMemberRequest {
        node_id: old.0,
        ..Default::default()
    };
    until_done(async || admin.remove_member(remove).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_retained_history_outlives_the_replacement_of_every_node() {
    let platform = |id| (NodeId(id), Arc::new(SmallSegments) as Arc<dyn Platform>);
    let adjust = |config: &mut Config| {
        // The new nodes delete nothing themselves, so whatever they lack they were not sent.
        if config.node.id <= 3 {
            config.retention.max_bytes = 16 * SEGMENT_BYTES;
        }
    };
    let mut nodes = Nodes::start_all(3, adjust, (1..=3).map(platform).collect()).await;
    let mut producer = Producer::open(&nodes).await;
    for _ in 0..6 {
        producer.reports(&nodes, 6, 1_000).await;
        for id in (1..=3).map(NodeId) {
            nodes.ready(id).await;
            let taken = nodes.partition(id).take_snapshot(TIMEOUT).await;
            taken.expect("taken");
        }
    }
    let end = nodes
        .partition(NodeId(1))
        .replica()
        .tail()
        .mark()
        .end_offset;
    for id in (1..=3).map(NodeId) {
        let deadline = Instant::now() + TIMEOUT;
        while earliest_offset(&nodes, id).await == 0 {
            assert!(Instant::now() < deadline, "the retention is applied");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    // A fold that retention overtakes asks for a deleted record. No restart is needed.
    let mut archive = nodes.partition(NodeId(1)).archive("h", false);
    let error = archive.record(1, 2).expect_err("it is deleted");
    assert!(error.to_string().contains("has deleted"), "{error}");
    drop(archive);

    let mut retained_from = 0;
    for old in (1..=3).map(NodeId) {
        replace(&mut nodes, old, NodeId(old.0 + 3)).await;
        retained_from = retained_from.max(earliest_offset(&nodes, old).await);
        nodes.stop(old).await;
    }

    assert!(retained_from < end - 40, "older than two snapshots");
    for id in (4..=6).map(NodeId) {
        let own = earliest_offset(&nodes, id).await;
        assert!(own <= retained_from, "node {id} begins at {own}");
        let offsets = read(&nodes, id, retained_from).await.expect("retained");
        assert_eq!(offsets, Vec::from_iter(retained_from..end));
        let mut hunts = HuntServiceClient::new(channel(&nodes, id));
        // The earliest moment is the one after the first retained event.
        for offset in retained_from + 1..=end {
            let request = v1::GetHuntRequest {
                hunt: HUNT.to_owned(),
                at: Some(v1::Moment {
                    moment: Some(v1::moment::Moment::Offset(offset)),
                    ..Default::default()
                }),
                ..Default::default()
            };
            let hunt = hunts.get_hunt(request).await.expect("a retained moment");
            assert_eq!(hunt.into_inner().hunt.expect("it exists").revision, offset);
        }
    }
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_snapshot_is_sent_if_the_base_is_damaged() {
    let mut nodes = Nodes::start(3).await;
    let mut producer = Producer::open(&nodes).await;
    let away = nodes.followers()[0];
    nodes.stop(away).await;
    let staying = Vec::from_iter(nodes.running.keys().copied());
    producer.reports(&nodes, 5, 100).await;
    for id in &staying {
        nodes.ready(*id).await;
        purge(&nodes, *id).await;
    }
    producer.reports(&nodes, 5, 100).await;
    for id in &staying {
        nodes.ready(*id).await;
        let taken = nodes.partition(*id).take_snapshot(TIMEOUT).await;
        taken.expect("taken");
        let snapshots = nodes.running[id].storage.snapshots().list(PartitionId(0));
        damage_snapshot(&snapshots[0].path);
    }
    nodes.start_node(away, 3).await;
    nodes.ready(away).await;
    let kept = |id| nodes.running[id].storage.snapshots().list(PartitionId(0));
    let has_one = staying.iter().any(|id| kept(id).len() == 1);
    assert!(has_one, "the sender has set its base aside");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_is_sent_the_log_once() {
    const ENTRY_BYTES: usize = 100_000;
    let mut nodes = Nodes::start(1).await;
    for name in ["a", "b", "c", "d"] {
        let large = encode_open_session(name, &[7; ENTRY_BYTES]);
        nodes.write(large).await.expect("applied");
    }
    let new = NodeId(2);
    add(&mut nodes, new, new).await;
    let sent = nodes.context(new).metrics().node.traffic("peer").received;
    assert!(sent.get() < 5 * ENTRY_BYTES as u64, "{} bytes", sent.get());
    nodes.stop_all().await;
}
