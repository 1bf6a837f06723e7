use std::time::Duration;

use huntlog_proto::v1;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_raft::{LocalIdentity, NodeId};
use tokio::net::TcpListener;
use tonic::Code;
use tonic_types::StatusExt as _;

use super::*;
use crate::routing::FORWARDED_BY;
use crate::routing::scripted_leader::{ScriptedLeader, leader_at};
use crate::server::tests::Nodes;

fn peers() -> Peers {
    let identity = LocalIdentity {
        node_id: NodeId(1),
        ..LocalIdentity::default()
    };
    Peers::new(identity, Arc::new(huntlog_raft::Tcp))
}

async fn append_to(leader: &RemoteNode) -> ApiError {
    let peers = peers();
    let channel = leader
        .channel(&peers, Purpose::Forward)
        .expect("an address");
    let request = leader.request(&peers, "local", v1::AppendRequest::default());
    let status = EventServiceClient::new(channel)
        .append(request)
        .await
        .expect_err("nobody answers");
    leader.failure(&status, Operation::Write)
}

/// I10: if the connection is refused, the request cannot have been applied.
#[tokio::test]
async fn a_refused_connection_means_the_request_was_not_sent() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    drop(listener);
    match append_to(&leader_at(NodeId(2), address)).await {
        ApiError::Unreachable { leader, sent, .. } => {
            assert_eq!((leader, sent), (NodeId(2), false))
        }
        other => panic!("{other:?}"),
    }
}

/// I10: a connection that was established may have carried the request.
#[tokio::test]
async fn a_broken_connection_gives_an_unknown_outcome() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let accepting = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("a connection");
        stream.readable().await.expect("the preface arrives");
        drop(stream);
    });
    match append_to(&leader_at(NodeId(2), address)).await {
        ApiError::Unreachable { sent, .. } => assert!(sent),
        other => panic!("{other:?}"),
    }
    accepting.await.expect("it ran");
}

/// The channel enforces the request's timeout itself, and only the status's sources show that.
#[tokio::test]
async fn a_timeout_of_the_channel_maps_to_a_deadline_error() {
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = silent.local_addr().expect("bound").to_string();
    let (leader, peers) = (leader_at(NodeId(2), address), peers());
    let channel = leader.channel(&peers, Purpose::Forward);
    let mut request = leader.request(&peers, "local", v1::AppendRequest::default());
    request.set_timeout(Duration::from_millis(1));
    let status = EventServiceClient::new(channel.expect("an address"))
        .append(request)
        .await
        .expect_err("nobody answers");
    let failure = leader.failure(&status, Operation::Write);
    assert!(matches!(failure, ApiError::Deadline), "{status:?}");
}

#[test]
fn node_statuses_are_distinguished_from_transport_errors() {
    let ours = ApiError::NoLeader.into_status(Operation::Write);
    let leader = leader_at(NodeId(2), "127.0.0.1:1".to_owned());
    let failure = |status| leader.failure(&status, Operation::Read);
    assert!(matches!(failure(ours), ApiError::Relayed(_)));
    let reset = Status::unavailable("connection reset");
    assert!(matches!(failure(reset), ApiError::HolderLost { .. }));
}

#[test]
fn a_deadline_exceeded_status_maps_to_a_deadline_error() {
    let leader = leader_at(NodeId(2), "127.0.0.1:1".to_owned());
    assert!(matches!(
        leader.failure(&Status::deadline_exceeded("late"), Operation::Write),
        ApiError::Deadline
    ));
}

#[test]
fn forwarded_requests_name_the_forwarding_node() {
    let leader = leader_at(NodeId(2), "127.0.0.1:1".to_owned());
    let mut request = leader.request(&peers(), "local", ());
    request.set_timeout(Duration::from_secs(1));
    let call = Call::new(request.metadata(), Caller::local());
    assert!(call.forwarded);
    assert!(call.named_deadline.is_some());
    assert_eq!(request.metadata().get(FORWARDED_BY).expect("set"), "1");
}

/// Forwards an append of `session`, with `time` as its timeout. The leader is never deposed.
async fn forwarded(
    leader: &RemoteNode,
    session: &str,
    time: Duration,
) -> Result<Response<v1::AppendResponse>, Status> {
    forwarded_until(false, leader, session, time).await
}

/// The forwarding node leads its own cluster, so any other leader counts as deposed.
async fn forwarded_until(
    ends_when_deposed: bool,
    leader: &RemoteNode,
    session: &str,
    time: Duration,
) -> Result<Response<v1::AppendResponse>, Status> {
    let nodes = Nodes::start(1).await;
    let mut asked = Request::new(());
    asked.set_timeout(time);
    let call = Call::new(asked.metadata(), Caller::local());
    let message = v1::AppendRequest {
        partition: 0,
        batch: Some(v1::Batch {
            session: session.to_owned(),
            ..v1::Batch::default()
        }),
    };
    let hop = Hop {
        ends_when_deposed,
        ..Hop::to_leader(
            &Arc::new(peers()),
            &nodes.partition(NodeId(1)),
            leader.clone(),
        )
    };
    let send = async |channel, request| EventServiceClient::new(channel).append(request).await;
    let result = hop.forward(&call, message, send).await;
    nodes.stop_all().await;
    result
}

#[tokio::test]
async fn the_leaders_response_is_relayed_with_the_leader_header() {
    let (leader, _) = ScriptedLeader::start(NodeId(2), 0, false).await;
    let time = Duration::from_secs(10);
    let response = forwarded(&leader, "s", time).await.expect("answered");
    assert_eq!(
        response.metadata().get(LEADER).expect("named"),
        "leader:7650"
    );
    assert_eq!(response.into_inner().session, "s");

    let status = forwarded(&leader, "refused", time)
        .await
        .expect_err("refused");
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(status.metadata().get(LEADER).expect("named"), "leader:7650");
    let info = status
        .get_details_error_info()
        .expect("the leader's details");
    assert_eq!(info.reason, "NO_LEADER");
    assert_eq!(info.metadata["disposition"], "NOT_APPLIED");
    assert!(status.get_details_retry_info().is_some());
    let pushback = status.metadata().get("grpc-retry-pushback-ms");
    assert_eq!(pushback.expect("it is passed on"), "20");
}

/// I10: the leader has the append, and can still apply it.
#[tokio::test]
async fn a_silent_leader_is_not_waited_for_beyond_the_deadline() {
    let (leader, _) = ScriptedLeader::start(NodeId(2), 0, false).await;
    let status = forwarded(&leader, "silent", Duration::from_millis(100))
        .await
        .expect_err("no answer");
    assert_eq!(status.code(), Code::DeadlineExceeded);
    let info = status.get_details_error_info().expect("details");
    assert_eq!(info.reason, "DEADLINE");
    assert_eq!(info.metadata["disposition"], "UNKNOWN");
}

/// I10: a deposed leader that hangs may have applied the request, so the outcome is
/// unknown. The caller can ask the next leader.
#[tokio::test]
async fn a_deposed_leader_is_not_waited_for() {
    let (leader, _) = ScriptedLeader::start(NodeId(2), 0, false).await;
    let time = Duration::from_mins(1);
    let status = forwarded_until(true, &leader, "silent", time).await;
    let status = status.expect_err("nobody answers");
    let info = status.get_details_error_info().expect("details");
    assert_eq!(info.reason, "UNREACHABLE");
    assert_eq!(info.metadata["disposition"], "UNKNOWN");
    assert!(status.get_details_retry_info().is_some());
}
