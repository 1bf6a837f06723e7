//! Nodes of 256 MiB, whose memory in use the tests set.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use huntlog_proto::v1;
use huntlog_proto::v1::event::Kind;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use tonic::{Response, Status};

use super::placement::eventually;
use super::routing::reason_of;
use super::*;
use crate::platform::MemoryUse;

const NODE: NodeId = NodeId(1);

#[derive(Default)]
struct SmallHost {
    used_mib: AtomicU64,
}

impl Platform for SmallHost {
    fn memory_bytes(&self) -> Option<u64> {
        Some(256 << 20)
    }

    fn memory_use(&self) -> MemoryUse {
        MemoryUse {
            used_bytes: self.used_mib.load(Relaxed) << 20,
            idle_bytes: 0,
        }
    }
}

fn event(kind: Kind) -> v1::Event {
    v1::Event {
        hunt: "h".to_owned(),
        kind: Some(kind),
        ..Default::default()
    }
}

struct SmallNode {
    nodes: Nodes,
    host: Arc<SmallHost>,
}

impl SmallNode {
    async fn start() -> Self {
        let host = Arc::new(SmallHost::default());
        let platform: Arc<dyn Platform> = host.clone();
        let nodes = Nodes::start_on(BTreeMap::from([(NODE, platform)])).await;
        Self { nodes, host }
    }

    fn use_mib(&self, used_mib: u64) {
        self.host.used_mib.store(used_mib, Relaxed);
        self.nodes.partition(NODE).room().measure();
    }

    /// Appends a full batch of custom events with these numbers of metadata entries and payload bytes.
    async fn append(
        &self,
        key: &str,
        entries: usize,
        payload_bytes: usize,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let custom = v1::Custom {
            r#type: "position".to_owned(),
            payload: vec![7; payload_bytes].into(),
        };
        let entries = (0..entries).map(|number| (format!("k{number}"), "v".to_owned()));
        let event = v1::Event {
            metadata: entries.collect(),
            ..event(Kind::Custom(custom))
        };
        self.send(key, vec![event; 4_096]).await
    }

    async fn send(
        &self,
        key: &str,
        events: Vec<v1::Event>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let batch = v1::Batch {
            idempotency_key: key.to_owned(),
            events,
            ..Default::default()
        };
        let request = v1::AppendRequest {
            partition: 0,
            batch: Some(batch),
        };
        let channel = self.nodes.client_endpoint(NODE).connect_lazy();
        EventServiceClient::new(channel).append(request).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_request_that_expands_waits_for_a_turn() {
    let node = SmallNode::start().await;
    let budgets = node.nodes.context(NODE);
    let budgets = budgets.budgets();
    let turn = budgets.room().reserve_expansion(0).await;
    let large = node.append("large", 0, 900).await;
    large.expect("payloads are not copied");

    let free_bytes = budgets.arriving_bytes.available_permits();
    let has_waited = async {
        let mut looks = 0;
        eventually(async || {
            // A message counts there too while it arrives, so one look is not enough.
            let is_counted = budgets.arriving_bytes.available_permits() < free_bytes;
            looks = if is_counted { looks + 1 } else { 0 };
            (looks == 10).then_some(()).ok_or("no request waits")
        })
        .await;
        drop(turn);
    };
    let (expansive, ()) = tokio::join!(node.append("expansive", 16, 0), has_waited);
    expansive.expect("it has had its turn");
    node.nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_is_refused_only_if_its_conversion_could_kill_the_node() {
    let node = SmallNode::start().await;
    node.append("expansive", 16, 0).await.expect("room");
    node.append("large", 0, 900).await.expect("room");

    node.use_mib(180);
    let repeat = node.append("expansive", 16, 0).await;
    assert!(repeat.expect("room").get_ref().duplicate);
    node.use_mib(201);
    assert_eq!(reason_of(node.append("expansive", 16, 0).await), "NO_ROOM");
    let repeat = node.append("large", 0, 900).await;
    assert!(repeat.expect("room").get_ref().duplicate);
    node.nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_memory_of_a_decoded_request_does_not_count_as_state() {
    let node = SmallNode::start().await;
    let room = node.nodes.context(NODE).budgets().room().clone();
    node.use_mib(110);
    let turn = room.reserve_expansion(60 << 20).await;
    node.use_mib(170);
    assert_eq!(room.shortages().memory, None);

    // What is still in use afterwards is state.
    drop(turn);
    assert_eq!(room.reading().used_bytes, 170 << 20);
    node.nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_follows_a_deletion_that_frees_much() {
    let node = SmallNode::start().await;
    let partition = node.nodes.partition(NODE);
    let replica = partition.replica();
    node.use_mib(120);
    node.use_mib(60);
    assert!(!replica.has_shrunk(), "buffers come and go");

    let definition = Some(v1::HuntDefinition {
        no_clues: true,
        ..Default::default()
    });
    let kinds = [
        Kind::HuntCreated(v1::HuntCreated { definition }),
        Kind::HuntCancelled(v1::HuntCancelled::default()),
        Kind::HuntDeleted(v1::HuntDeleted {}),
    ];
    node.use_mib(120);
    node.send("deletion", kinds.map(event).into())
        .await
        .expect("room");
    node.use_mib(110);
    assert!(!replica.has_shrunk(), "it has freed little");
    node.use_mib(60);
    // Another partition takes the memory at once.
    node.use_mib(120);
    eventually(async || partition.snapshot_log_index().ok_or("no snapshot")).await;
    node.nodes.stop_all().await;
}
