//! Clusters with several partitions.

mod bad_input;
mod commands;
mod leaders;
mod operations;
mod quarantine;

use huntlog_jepsen::Cluster;

use crate::support::{LONG_TIMERS, Load, prepare, start_nodes};

/// The sessions of a load. Each appends to all partitions.
const SESSIONS: u32 = 2;
/// The number of load rounds to wait for. It exceeds [`SESSIONS`], so at least one round begins
/// after the wait has begun.
const ROUNDS: u64 = 4;

/// Declares the tests of a function that takes the number of partitions.
macro_rules! with_4_and_12 {
    ($body:ident) => {
        mod $body {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn with_4() {
                super::$body(4).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "scripts/test --all partitions"]
            async fn with_12() {
                super::$body(12).await;
            }
        }
    };
}
use with_4_and_12;

/// Starts three nodes, and waits until they are ready.
pub(crate) async fn start_three(partitions: u32, balance_after_seconds: u64) -> Cluster {
    let mut cluster = prepare(3, partitions, LONG_TIMERS);
    for node in cluster.nodes_mut() {
        node.set_env(
            "HUNTLOG_CLUSTER__BALANCE_AFTER_SECONDS",
            &balance_after_seconds.to_string(),
        );
    }
    start_nodes(&mut cluster).await;
    cluster
}

/// Ends a load after further rounds, and compares what was acknowledged with every node.
async fn check_load(cluster: &Cluster, load: Load) {
    load.progress(cluster, ROUNDS).await;
    load.check(cluster).await;
}
