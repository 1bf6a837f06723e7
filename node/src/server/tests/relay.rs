//! Many clients of a node that lacks their partition.

use futures::future::try_join_all;
use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use huntlog_proto::v1::subscribe_request::Start;
use tonic::Streaming;
use tonic::transport::Channel;

use super::placement::eventually;
use super::routing::{find_message, open_session, subscription};
use super::*;
use crate::limits;

/// A cluster of four nodes with three replicas, and one node that lacks a partition.
struct Placed {
    nodes: Nodes,
    relay: NodeId,
    channel: Channel,
    partition: u32,
    hunt: String,
    /// The last batch that was appended.
    last: v1::AppendRequest,
}

impl Placed {
    /// Starts the cluster, and creates a hunt with the event at offset 0.
    async fn start() -> Self {
        let nodes = Nodes::start_with(4, |config| {
            config.cluster.partitions = 4;
            config.cluster.balance_after_seconds = 0;
            // The nodes share two threads, which hundreds of streams can occupy for seconds. With
            // a shorter lease, a node would take that for a silent leader and end the streams.
            config.raft.election_max_ms = 10_000;
        })
        .await;
        let request = v1::SetPlacementRequest {
            replicas: 3,
            heal_after: None,
        };
        let mut admin = AdminServiceClient::new(nodes.client_endpoint(NodeId(1)).connect_lazy());
        eventually(async || admin.set_placement(request).await).await;
        let partition = PartitionId(1);
        let relay = eventually(async || {
            let deadline = tokio::time::Instant::now() + crate::limits::HELLO_TIMEOUT;
            let cluster = nodes.cluster_state(NodeId(1));
            let placement = cluster.describe_placement(deadline).await;
            let mut all = placement.partitions.iter();
            let is_done = all.all(|it| it.voter_ids == it.target_ids && it.voter_ids.len() == 3);
            let lacks = |id: &NodeId| is_done && nodes.context(*id).to_read(partition).is_err();
            (1..=4).map(NodeId).find(lacks).ok_or(placement)
        })
        .await;

        let channel = nodes.client_endpoint(relay).connect_lazy();
        eventually(async || list_hunts(channel.clone()).await).await;
        let mut hunts = (0..100).map(|number| format!("h{number}"));
        let hunt = hunts.find(|it| huntlog_ids::partition_of(it, 4) == partition);
        let hunt = hunt.expect("ids spread");
        let last = open_session(channel.clone(), partition.0).await(1, &hunt);
        let placed = Self {
            nodes,
            relay,
            channel,
            partition: partition.0,
            hunt,
            last,
        };
        placed.append_last().await;
        placed
    }

    async fn append_last(&self) {
        let mut events = EventServiceClient::new(self.channel.clone());
        eventually(async || events.append(self.last.clone()).await).await;
    }

    /// Appends `count` events of 4 KiB.
    async fn announce(&mut self, count: usize) {
        let announced = v1::Announced {
            clue: String::new(),
            text: "x".repeat(huntlog_validation::limits::ANNOUNCEMENT_BYTES_MAX),
        };
        let event = v1::Event {
            hunt: self.hunt.clone(),
            kind: Some(v1::event::Kind::Announced(announced)),
            ..Default::default()
        };
        let batch = self.last.batch.as_mut().expect("it has one");
        batch.sequence += 1;
        batch.events = vec![event; count];
        self.append_last().await;
    }

    async fn subscribe(&self, channel: &Channel, start: Start) -> Streaming<v1::SubscribeResponse> {
        let request = v1::SubscribeRequest {
            start: Some(start),
            ..subscription(self.partition, Vec::new())
        };
        let mut events = EventServiceClient::new(channel.clone());
        eventually(async || events.subscribe(request.clone()).await)
            .await
            .into_inner()
    }

    async fn read(&self, channel: &Channel) -> Streaming<v1::ReadResponse> {
        let request = v1::ReadRequest {
            partition: self.partition,
            ..Default::default()
        };
        let mut events = EventServiceClient::new(channel.clone());
        eventually(async || events.read(request.clone()).await)
            .await
            .into_inner()
    }
}

async fn list_hunts(channel: Channel) -> Result<usize, tonic::Status> {
    let request = v1::ListHuntsRequest {
        every_partition: true,
        ..Default::default()
    };
    let listed = HuntServiceClient::new(channel).list_hunts(request).await?;
    Ok(listed.into_inner().hunts.len())
}

/// Checks that the next events of `stream` are those of `offsets`, each once and in order.
async fn assert_delivers<T>(
    stream: &mut Streaming<T>,
    events: fn(&T) -> &[v1::CommittedEvent],
    offsets: std::ops::Range<u64>,
) {
    let (expected, mut delivered) = (Vec::from_iter(offsets), Vec::new());
    while delivered.len() < expected.len() {
        let page = find_message(stream, |page| !events(page).is_empty()).await;
        delivered.extend(events(&page.expect("a page")).iter().map(|it| it.offset));
    }
    assert_eq!(delivered, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundreds_of_relayed_subscriptions_all_deliver() {
    let mut placed = Placed::start().await;
    let mut streams = Vec::new();
    for _ in 0..300 {
        streams.push(
            placed
                .subscribe(&placed.channel, Start::FromOffset(0))
                .await,
        );
    }
    let context = placed.nodes.context(placed.relay);
    assert_eq!(context.metrics().node.subscribers.get(), 300);
    placed.announce(1).await;
    for stream in &mut streams {
        assert_delivers(stream, |page| &page.events, 0..2).await;
    }
    drop(streams);
    placed.nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relayed_queries_over_the_limit_wait_for_a_permit() {
    let placed = Placed::start().await;
    let context = placed.nodes.context(placed.relay);
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let reserve = |_| context.budgets().reserve_relayed_query(deadline);
    let taken = try_join_all((0..limits::RELAYED_QUERIES_MAX).map(reserve)).await;
    let mut taken = taken.expect("they are free");

    let lists = try_join_all((0..60).map(|_| list_hunts(placed.channel.clone())));
    let mut lists = std::pin::pin!(lists);
    let early = tokio::time::timeout(Duration::from_millis(200), &mut lists).await;
    assert!(early.is_err(), "{early:?}");
    taken.truncate(limits::RELAYED_QUERIES_MAX - 4);
    assert_eq!(lists.await.expect("none is refused"), [1; 60]);
    placed.nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: scripts/test --ci"]
async fn stalled_relayed_streams_delay_no_other_and_resume_without_a_gap() {
    let mut placed = Placed::start().await;
    // Small stream windows keep the pages in the node. No stream fills the connection's window.
    let stalling = (placed.nodes.client_endpoint(placed.relay))
        .initial_stream_window_size(64 << 10)
        .initial_connection_window_size(1 << 30)
        .connect_lazy();
    let (mut subscribers, mut readers) = (Vec::new(), Vec::new());
    for _ in 0..140 {
        subscribers.push(placed.subscribe(&stalling, Start::FromEnd(())).await);
    }
    placed.announce(500).await;
    for _ in 0..132 {
        readers.push(placed.read(&stalling).await);
    }

    let mut other = placed
        .subscribe(&placed.channel, Start::FromOffset(0))
        .await;
    assert_delivers(&mut other, |page| &page.events, 0..501).await;
    assert_delivers(
        &mut placed.read(&placed.channel).await,
        |page| &page.events,
        0..501,
    )
    .await;
    // The budget cannot hold a charge for each subscriber, so some have closed their upstream.
    eventually(async || {
        let holders = (1..=4).map(NodeId).filter(|id| *id != placed.relay);
        let open = holders.map(|id| placed.nodes.context(id).metrics().node.subscribers.get());
        let open: u64 = open.sum();
        if open < 100 { Ok(()) } else { Err(open) }
    })
    .await;

    assert_delivers(&mut readers[0], |page| &page.events, 0..501).await;
    for subscriber in subscribers.iter_mut().step_by(5) {
        assert_delivers(subscriber, |page| &page.events, 1..501).await;
    }
    drop((subscribers, readers, other));
    placed.nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relayed_read_moves_on_from_a_lost_node_and_keeps_a_late_deadline() {
    let mut placed = Placed::start().await;
    let context = placed.nodes.context(placed.relay);
    let mut request = tonic::Request::new(());
    request.set_timeout(Duration::from_hours(1));
    let call = crate::routing::Call::new(request.metadata(), crate::auth::Caller::local());
    let absent = context.to_read(PartitionId(placed.partition)).err();
    let hop = context.find_holder(absent.expect("no replica"), &call);
    let mut hop = hop.expect("another node has one");
    placed.nodes.stop(hop.to.id).await;

    let query = v1::GetHuntRequest {
        hunt: placed.hunt.clone(),
        ..Default::default()
    };
    let read = hop.read(&call, query, async |channel, request| {
        let timeout = crate::routing::named_timeout(request.metadata().as_ref());
        assert!(timeout > Some(limits::REQUEST_DEADLINE_MAX));
        HuntServiceClient::new(channel).get_hunt(request).await
    });
    read.await.expect("the next leader responds");
    placed.nodes.stop_all().await;
}
