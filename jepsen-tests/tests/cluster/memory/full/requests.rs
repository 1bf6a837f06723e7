//! Requests that take far more memory than they have bytes.

use futures::future::join_all;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{AppendRequest, Batch, ErrorReason};
use tonic::Code;

use super::growth::Growth;
use super::{Small, assert_alive};
use crate::support::{channel_to, term_on};

/// One such batch adds about 50 MB, and takes as much again while it is converted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn the_largest_batches_kill_no_node() {
    for limits_mib in [[256; 3], [1_024, 1_024, 256]] {
        let mut small = Small::with_memory(limits_mib).await;
        small.create_crowds().await;
        assert_eq!(small.grow(Growth::Players, 70, &[]).await, None);
        let refusal = small.grow(Growth::LargestBatches, u64::MAX, &[]).await;
        assert_eq!(refusal.expect("a refusal").reason, ErrorReason::NoRoom);
        small.grow(Growth::LargestBatches, u64::MAX, &[]).await;
        small.print_peaks();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn the_largest_batches_kill_no_follower_that_forwards_them() {
    let mut small = Small::with_memory([256; 3]).await;
    small.create_crowds().await;
    assert_eq!(small.grow(Growth::Players, 70, &[]).await, None);
    let leader = small.cluster.leader().await.expect("a leader");
    let term = term_on(&small.cluster, leader).await;
    let follower = leader % 3 + 1;

    // The session is unknown, so the batches add nothing, however often they are converted.
    let batch = Batch {
        session: "unknown".to_owned(),
        sequence: 1,
        events: Growth::LargestBatches.batch(0),
        ..Batch::default()
    };
    let request = AppendRequest {
        partition: 0,
        batch: Some(batch),
    };
    let send = async |is_streamed: bool| {
        let mut events = EventServiceClient::new(channel_to(&small.cluster, follower).await);
        if !is_streamed {
            return events.append(request.clone()).await.map(drop);
        }
        let requests = futures::stream::iter(vec![request.clone(); 2]);
        let mut responses = events.append_stream(requests).await?.into_inner();
        while responses.message().await?.is_some() {}
        Ok(())
    };
    for is_streamed in [false, true] {
        let results = join_all((0..16).map(|_| send(is_streamed))).await;
        assert_alive(&small.cluster);
        let is_lost = |status: &&tonic::Status| status.code() == Code::Unavailable;
        let errors = results.iter().filter_map(|result| result.as_ref().err());
        assert_eq!(errors.filter(is_lost).count(), 0, "{results:?}");
    }
    assert_eq!(term_on(&small.cluster, leader).await, term);
    small.print_peaks();
}
