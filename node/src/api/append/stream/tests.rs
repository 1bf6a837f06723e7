use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use huntlog_proto::v1::append_stream_response::Result as Wire;
use huntlog_raft::{LocalIdentity, NodeId, PartitionId, Peers};
use tokio::net::TcpListener;
use tonic::Code;

use super::link::LeaderStreams;
use super::*;
use crate::partition::Partitions;
use crate::routing::RemoteNode;
use crate::routing::scripted_leader::{ScriptedLeader, leader_at};
use crate::telemetry::{Health, Metrics};

fn context() -> Arc<NodeContext> {
    context_with(1)
}

fn context_with(partitions: u32) -> Arc<NodeContext> {
    Arc::new(NodeContext::new(
        Arc::new(Peers::new(
            LocalIdentity {
                node_id: NodeId(1),
                ..LocalIdentity::default()
            },
            Arc::new(huntlog_raft::Tcp),
        )),
        Arc::new(Partitions::new(partitions)),
        Arc::new(Metrics::new("test", 1, "test")),
        Health::starting(),
        Default::default(),
        Arc::default(),
    ))
}

fn request(session: &str, sequence: u64) -> EncodedAppend {
    EncodedAppend::from(v1::AppendRequest {
        partition: 0,
        batch: Some(v1::Batch {
            session: session.to_owned(),
            epoch: 3,
            sequence,
            ..v1::Batch::default()
        }),
    })
}

fn reason(response: &v1::AppendStreamResponse) -> &str {
    match &response.result {
        Some(Wire::Failure(failure)) => &failure.reason,
        other => panic!("a failure, not {other:?}"),
    }
}

#[tokio::test]
async fn failures_are_returned_in_band_in_request_order() {
    let requests = futures::stream::iter((1..=300).map(|sequence| Ok(request("s", sequence))));
    let stream = AppendStream::new(context(), Caller::local(), requests, false, None);
    let responses: Vec<_> = stream
        .map(|response| response.expect("in band"))
        .collect()
        .await;
    let sequences: Vec<_> = responses.iter().map(|response| response.sequence).collect();
    assert_eq!(sequences, (1..=300).collect::<Vec<_>>());
    for response in &responses {
        assert_eq!((response.session.as_str(), response.epoch), ("s", 3));
        assert_eq!(reason(response), "STARTING");
    }
}

#[tokio::test]
async fn earlier_requests_get_responses_before_a_bad_one_ends_the_stream() {
    let requests = futures::stream::iter([
        Ok(request("s", 1)),
        Err(Status::invalid_argument("no protobuf")),
        Ok(request("s", 2)),
    ]);
    let mut stream = AppendStream::new(context(), Caller::local(), requests, false, None);
    let first = stream.next().await.expect("one").expect("in band");
    assert_eq!(first.sequence, 1);
    let status = stream.next().await.expect("the end").expect_err("broken");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(stream.next().await.is_none());
}

/// I11: echoing a huge session name in full would make the response too large to send, and end
/// the stream.
#[tokio::test]
async fn an_overlong_session_name_is_truncated_in_the_response() {
    let long = "ä".repeat(limits::BATCH_BYTES_MAX / 2);
    let requests = futures::stream::iter([Ok(request(&long, 1))]);
    let mut stream = AppendStream::new(context(), Caller::local(), requests, false, None);
    let response = stream.next().await.expect("one").expect("in band");
    assert_eq!(response.session, "ä".repeat(limits::ID_BYTES_MAX / 2));
}

#[tokio::test]
async fn a_draining_node_ends_idle_streams() {
    let context = context();
    let (sender, requests) = tokio::sync::mpsc::channel(4);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let mut stream = AppendStream::new(context.clone(), Caller::local(), requests, false, None);
    assert!(stream.next().now_or_never().is_none());
    sender.send(Ok(request("s", 1))).await.expect("room");
    context.stop();
    let response = stream.next().await.expect("one").expect("in band");
    assert_eq!(reason(&response), "DRAINING");
    let status = stream.next().await.expect("the end").expect_err("draining");
    assert_eq!(status.code(), Code::Unavailable);
    assert!(stream.next().await.is_none());
}

/// Returns a proposed batch of partition 0, which is due after `sequence` default deadlines.
fn batch_in_flight(sequence: u32) -> (oneshot::Sender<WriteResult>, InFlight) {
    let (sender, receiver) = oneshot::channel();
    let batch = InFlight {
        partition: PartitionId(0),
        session: "s".to_owned(),
        epoch: 3,
        sequence: sequence.into(),
        charge: Charge::Capacity { bytes: 1 },
        received: Instant::now(),
        due: Instant::now() + limits::REQUEST_DEADLINE_DEFAULT * sequence,
        pending: Pending::Local {
            session: "s".to_owned(),
            receiver,
        },
        _counted: None,
        key: String::new(),
    };
    (sender, batch)
}

/// I15: refusals that pile up behind a stuck batch do not stop the stream.
#[tokio::test(start_paused = true)]
async fn a_flood_for_a_stuck_partition_is_answered_in_order_after_a_short_wait() {
    let last = 2 * limits::APPEND_STREAM_REFUSALS_MAX as u64;
    let requests = futures::stream::iter((2..=last).map(|sequence| Ok(request("s", sequence))));
    let mut stream = AppendStream::new(context_with(2), Caller::local(), requests, false, None);
    let started = Instant::now();
    let (_sender, stuck) = batch_in_flight(1);
    stream.enqueue_batch(stuck);
    let responses: Vec<_> = stream
        .map(|response| response.expect("in band"))
        .collect()
        .await;
    assert_eq!(reason(&responses[0]), "DEADLINE");
    assert!(
        responses
            .iter()
            .map(|response| response.sequence)
            .eq(1..=last)
    );
    assert_eq!(started.elapsed(), limits::APPEND_STREAM_STALL_MAX);
}

/// I10: a batch has a deadline although its stream has none.
#[tokio::test(start_paused = true)]
async fn each_overdue_batch_fails_as_unknown_at_its_own_deadline() {
    let requests = futures::stream::pending::<Result<EncodedAppend, Status>>();
    let mut stream = AppendStream::new(context(), Caller::local(), requests, false, None);
    let started = Instant::now();
    let mut senders = Vec::new();
    for sequence in 1..=2 {
        let (sender, batch) = batch_in_flight(sequence);
        senders.push(sender);
        stream.enqueue_batch(batch);
    }
    for sequence in 1..=2 {
        let response = stream.next().await.expect("one").expect("in band");
        assert_eq!(response.sequence, sequence);
        let Some(Wire::Failure(failure)) = response.result else {
            panic!("a failure, not {response:?}");
        };
        assert_eq!(failure.reason, "DEADLINE");
        assert_eq!(failure.disposition(), v1::Disposition::Unknown);
        assert_eq!(
            started.elapsed(),
            limits::REQUEST_DEADLINE_DEFAULT * u32::try_from(sequence).expect("2")
        );
    }
    assert_eq!(stream.in_flight_bytes, 0);
}

/// `LeaderStreams` with the context that they need.
struct Sending {
    context: Arc<NodeContext>,
    links: LeaderStreams,
}

impl Sending {
    fn new() -> Self {
        Self {
            context: context(),
            links: LeaderStreams::new(Caller::local()),
        }
    }

    fn send(&mut self, leader: &RemoteNode, sequence: u64) -> Result<u64, ApiError> {
        self.send_until(Box::pin(std::future::pending()), leader, sequence)
    }

    fn send_until(
        &mut self,
        deposed: BoxFuture<'static, ()>,
        leader: &RemoteNode,
        sequence: u64,
    ) -> Result<u64, ApiError> {
        let metrics = self.context.metrics().partition(PartitionId(0));
        let room = (
            self.context
                .budgets()
                .append_budget()
                .reserve(1)
                .expect("room"),
            None,
        );
        self.links.send(
            &self.context,
            &metrics,
            leader.clone(),
            || deposed,
            (PartitionId(0), request("s", sequence)),
            room,
        )
    }

    /// Waits for the response to a batch. The error is `true` if the batch may have been
    /// sent.
    async fn response(&mut self, link: u64, sequence: u64) -> Result<(), bool> {
        let response =
            std::future::poll_fn(|cx| self.links.poll_response(link, "s", sequence, cx)).await;
        match response {
            Ok(Wire::Appended(_)) => Ok(()),
            Err(ApiError::Unreachable { sent, .. }) => Err(sent),
            other => panic!("{other:?}"),
        }
    }

    fn room_in_use(&self) -> usize {
        let bytes = self.context.budgets().append_budget().used_bytes();
        bytes / limits::IN_FLIGHT_BYTES_PER_APPEND_MIN
    }
}

#[tokio::test]
async fn one_stream_carries_all_batches_to_a_leader() {
    let (leader, streams) = ScriptedLeader::start(NodeId(2), usize::MAX, false).await;
    let mut sending = Sending::new();
    let links: Vec<_> = (1..=100)
        .map(|sequence| sending.send(&leader, sequence).expect("sent"))
        .collect();
    assert_eq!(sending.room_in_use(), 100);
    for (sequence, link) in (1..=100).zip(links) {
        assert_eq!(sending.response(link, sequence).await, Ok(()));
    }
    assert_eq!(streams.load(Ordering::Relaxed), 1);
    assert_eq!(sending.room_in_use(), 0);
}

/// I10: a batch left in flight on a stream that broke may have been applied, so this node
/// never sends it again.
#[tokio::test]
async fn a_broken_link_makes_pending_batches_unknown_and_is_replaced() {
    let (leader, streams) = ScriptedLeader::start(NodeId(2), 2, false).await;
    let mut sending = Sending::new();
    let first = sending.send(&leader, 1).expect("sent");
    for sequence in 2..=4 {
        assert_eq!(sending.send(&leader, sequence).expect("sent"), first);
    }
    assert_eq!(sending.response(first, 1).await, Ok(()));
    assert_eq!(sending.response(first, 2).await, Ok(()));
    assert_eq!(sending.response(first, 3).await, Err(true));
    let second = sending.send(&leader, 5).expect("sent");
    assert_ne!(second, first);
    assert_eq!(sending.response(first, 4).await, Err(true));
    assert_eq!(sending.response(second, 5).await, Ok(()));
    assert_eq!(streams.load(Ordering::Relaxed), 2);
    assert_eq!(sending.room_in_use(), 0);
}

/// I10: without a connection, a batch was certainly not sent.
#[tokio::test]
async fn batches_without_a_connection_fail_as_not_sent() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    drop(listener);
    let leader = leader_at(NodeId(2), address);
    let mut sending = Sending::new();
    let link = sending.send(&leader, 1).expect("queued");
    assert_eq!(sending.send(&leader, 2).expect("queued"), link);
    assert_eq!(sending.response(link, 1).await, Err(false));
    assert_eq!(sending.response(link, 2).await, Err(false));
}

/// I10: a node that refuses a whole stream has read none of the batches on it.
#[tokio::test]
async fn batches_on_a_refused_stream_fail_as_not_applied() {
    let other = Arc::new(Peers::new(
        LocalIdentity {
            cluster_id: "another".to_owned(),
            ..LocalIdentity::default()
        },
        Arc::new(huntlog_raft::Tcp),
    ));
    let leader = ScriptedLeader::start_guarded(NodeId(2), other).await;
    let mut sending = Sending::new();
    let link = sending.send(&leader, 1).expect("queued");
    assert_eq!(sending.response(link, 1).await, Err(false));
}

#[tokio::test]
async fn a_new_leader_gets_a_new_stream_while_the_old_one_drains() {
    let (old, _) = ScriptedLeader::start(NodeId(2), usize::MAX, false).await;
    let (new, _) = ScriptedLeader::start(NodeId(3), usize::MAX, false).await;
    let mut sending = Sending::new();
    let to_old = sending.send(&old, 1).expect("sent");
    let to_new = sending.send(&new, 2).expect("sent");
    assert_ne!(to_old, to_new);
    assert_eq!(sending.response(to_old, 1).await, Ok(()));
    assert_eq!(sending.response(to_new, 2).await, Ok(()));
    assert_eq!(sending.send(&new, 3).expect("sent"), to_new);
    assert_eq!(sending.response(to_new, 3).await, Ok(()));
}

/// I10: once a link to a silent leader is abandoned, its batches have an unknown outcome, and
/// late responses are discarded.
#[tokio::test]
async fn an_abandoned_link_makes_pending_batches_unknown() {
    let (leader, _) = ScriptedLeader::start(NodeId(2), 1, true).await;
    let mut sending = Sending::new();
    let link = sending.send(&leader, 1).expect("sent");
    for sequence in 2..=3 {
        sending.send(&leader, sequence).expect("sent");
    }
    assert_eq!(sending.response(link, 1).await, Ok(()));
    sending.links.give_up(link);
    assert_eq!(sending.response(link, 3).await, Err(true));
    assert_ne!(sending.send(&leader, 4).expect("sent"), link);
    assert_eq!(sending.room_in_use(), 1);
}

/// I10: a leader that hangs may have applied the batches, so their outcome is unknown.
#[tokio::test]
async fn a_deposed_leader_that_is_silent_breaks_the_stream() {
    let (leader, _) = ScriptedLeader::start(NodeId(2), 1, true).await;
    let mut sending = Sending::new();
    let deposed = Box::pin(tokio::time::sleep(Duration::from_millis(100)));
    let link = sending.send_until(deposed, &leader, 1).expect("sent");
    sending.send(&leader, 2).expect("sent");
    assert_eq!(sending.response(link, 1).await, Ok(()));
    assert_eq!(sending.response(link, 2).await, Err(true));
    assert_ne!(sending.send(&leader, 3).expect("sent"), link);
}

/// Responses are matched to batches by their order, so a response out of order breaks the
/// stream.
#[tokio::test]
async fn out_of_order_responses_break_the_stream() {
    let (leader, _) = ScriptedLeader::start(NodeId(2), usize::MAX, false).await;
    let mut sending = Sending::new();
    let link = sending.send(&leader, 1).expect("sent");
    assert_eq!(sending.response(link, 9).await, Err(true));
}
