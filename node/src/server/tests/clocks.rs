//! The log's time on a whole node whose clocks jump.

use huntlog_proto::peer::HelloResponse;
use huntlog_raft::NodeId;

use super::*;
use crate::partition::{AdminError, wall_clock_ms};

const DAY_MS: u64 = 86_400_000;

/// Makes node 1 believe that the voters' clocks are `days` ahead, until it next updates its
/// list of voters.
fn set_ahead(nodes: &Nodes, days: i64) {
    let partition = nodes.partition(NodeId(1));
    let clock = partition.replica().clock();
    clock.set_voters([NodeId(7)].into());
    let response = HelloResponse {
        clock_unix_ms: wall_clock_ms() + days * DAY_MS as i64,
        ..HelloResponse::default()
    };
    clock.observe(NodeId(7), &response, clock.host_time());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jump_of_the_clocks_waits_for_an_operator() {
    let nodes = Nodes::start(1).await;
    let partition = nodes.partition(NodeId(1));
    let until_ms = |days| wall_clock_ms() as u64 + days * DAY_MS;
    let log_ms = || partition.replica().machine().view().time_ms();

    // The node updates its list of voters now and then, which undoes `set_ahead`.
    while !partition.replica().machine().view().is_time_in_doubt() {
        set_ahead(&nodes, 800);
        nodes.write(opening("s")).await.expect("it needs no time");
    }
    assert!(
        log_ms() < until_ms(1),
        "the log has not followed the clocks"
    );

    let past = loop {
        set_ahead(&nodes, 800);
        match partition.accept_time(until_ms(700), async {}).await {
            Err(AdminError::ClocksPast(jump)) => break jump,
            accepted => assert!(!accepted.expect("it leads").1),
        }
    };
    assert!(past.clock_ms > until_ms(700), "{past}");
    loop {
        set_ahead(&nodes, 800);
        let (time_ms, moved) = partition
            .accept_time(until_ms(801), async {})
            .await
            .expect("it leads");
        if moved {
            assert_eq!(log_ms(), time_ms);
            break;
        }
    }
    assert!(log_ms() > until_ms(799));
    set_ahead(&nodes, 800);
    nodes.write(opening("s")).await.expect("nothing jumps now");
    nodes.stop_all().await;
}
