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
    clock.observe(NodeId(7), &response, clock.moment());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jump_of_the_clocks_waits_for_an_operator() {
    let nodes = Nodes::start(1).await;
    let partition = nodes.partition(NodeId(1));
    let until_ms = |days| wall_clock_ms() as u64 + days * DAY_MS;
    let log_ms = || partition.replica().machine().view().time_ms();

    let jump = loop {
        set_ahead(&nodes, 800);
        match nodes.write(opening("s")).await {
            Err(WriteError::TimeJump(jump)) => break jump,
            // The node has just updated its list of voters, which undid `set_ahead`. Try again.
            written => written.map(drop).expect("nothing else is wrong"),
        };
    };
    assert!(jump.clock_ms - jump.log_ms > 799 * DAY_MS, "{jump}");
    assert!(log_ms() < until_ms(1), "nothing was written by that time");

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
