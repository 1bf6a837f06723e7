//! Nodes that are frozen and resume later, without knowing what has happened meanwhile.

use std::time::Duration;

use huntlog_client::proto::ReadRequest;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_jepsen::Cluster;
use tonic::Code;

use crate::support::{Load, end_offset, events_at, term_on, until};

/// I6: a read returns everything that was acknowledged before it was sent, whichever
/// node is asked. The read waits in the paused node's socket, so that it is the first
/// thing the node sees when it resumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_serves_no_stale_read() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    for _ in 0..3 {
        load.progress(&cluster, 50).await;
        let paused = cluster.leader().await.expect("a leader");
        let mut client = events_at(&cluster, paused).await;
        // The first read opens the connection, so that the next one only has to be sent.
        let before = read_end(&mut client).await.expect("it leads");
        cluster.node(paused).pause().expect("paused");
        load.progress(&cluster, 50).await;

        // The other nodes have elected a new leader, which has acknowledged further appends.
        let acknowledged = running_end(&cluster, paused).await;
        assert!(acknowledged > before);
        let mut asking = client.clone();
        let asked = tokio::spawn(async move { read_end(&mut asking).await });
        // Give the request time to reach the paused node's socket. If the sleep is too short,
        // the test is weaker but does not fail.
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.node(paused).resume().expect("goes on");
        let fresh = |end: u64| {
            assert!(
                end >= acknowledged,
                "I6: {end} is older than {acknowledged}, acknowledged before the read"
            );
        };
        match asked.await.expect("no panic") {
            Ok(end) => fresh(end),
            Err(status) => assert!(
                matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded),
                "{status}"
            ),
        }
        let end = until(
            &cluster,
            "an answer of the node that was paused",
            async || read_end(&mut client).await.ok(),
        )
        .await;
        fresh(end);
        cluster.wait_ready().await.expect("it catches up");
    }
    load.check(&cluster).await;
    assert!(end_offset(&cluster).await > 0);
}

/// Raft dissertation, section 9.6: a node that was cut off stands for election. It must
/// not depose a working leader when it comes back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_follower_does_not_depose_the_leader() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 50).await;
    let leader = cluster.leader().await.expect("a leader");
    let term = term_on(&cluster, leader).await;
    let away = leader % 3 + 1;
    for _ in 0..3 {
        cluster.node(away).pause().expect("paused");
        // The pause is longer than the node's election timeout, so that it stands for
        // election as soon as it resumes.
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.node(away).resume().expect("goes on");
        load.progress(&cluster, 100).await;
        cluster.wait_ready().await.expect("it catches up");
    }
    assert_eq!(term_on(&cluster, leader).await, term);
    assert_eq!(cluster.leader().await.expect("a leader"), leader);
    load.check(&cluster).await;
}

/// Reads the end of the log with a linearizable read.
async fn read_end(
    client: &mut EventServiceClient<tonic::transport::Channel>,
) -> Result<u64, tonic::Status> {
    let request = ReadRequest {
        max_events: 1,
        ..ReadRequest::default()
    };
    let mut answers = client.read(request).await?.into_inner();
    let mut end = 0;
    while let Some(answer) = answers.message().await? {
        end = answer.end_offset;
    }
    Ok(end)
}

/// Reads the end of the log on a node other than `paused`.
async fn running_end(cluster: &Cluster, paused: u64) -> u64 {
    let mut other = events_at(cluster, paused % 3 + 1).await;
    read_end(&mut other).await.expect("a quorum is there")
}
