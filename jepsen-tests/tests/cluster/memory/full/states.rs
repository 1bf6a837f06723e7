//! Three nodes of 256 MiB, filled with each kind of state.

use std::time::{Duration, Instant};

use huntlog_client::proto::ErrorReason;
use huntlog_client::{NotDone, WorkerOptions, event};
use tokio_util::task::AbortOnDropHandle;

use super::growth::{CROWDS, Growth, crowd, crowds, refusal_of};
use super::{PATIENCE, Small, assert_alive, registration};
use crate::support::{
    HUNT, append_batch, libfaketime, resident_bytes, run, take_snapshot, term_on, until_within,
};

impl Small {
    pub(super) async fn create_crowds(&self) {
        append_batch(&self.old_session, crowds()).await;
    }

    pub(super) async fn delete_crowds(&self, count: u64) {
        for hunt in (0..count).map(crowd) {
            run(&self.cluster, &format!("hunt cancel {hunt}"))
                .await
                .done();
            run(&self.cluster, &format!("hunt delete {hunt} --yes"))
                .await
                .done();
        }
    }

    /// Restarts the nodes with clocks that run `speed` times as fast.
    async fn speed_up_time(&mut self, speed: u64) {
        for node in self.cluster.nodes_mut() {
            node.set_env("LD_PRELOAD", &libfaketime());
            node.set_env("FAKETIME", &format!("+0 x{speed}"));
            node.set_env("HUNTLOG_RAFT__HEARTBEAT_MS", "2000");
            node.set_env("HUNTLOG_RAFT__ELECTION_MIN_MS", "10000");
            node.set_env("HUNTLOG_RAFT__ELECTION_MAX_MS", "20000");
        }
        self.restart_all().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn players_fill_the_memory_and_two_nodes_commit_a_deletion() {
    let mut small = Small::with_memory([256; 3]).await;
    small.create_crowds().await;
    let refusal = small.fill(Growth::Players).await;
    small.check_full(&refusal, "memory", "delete a hunt").await;
    small.check_only_memory_is_short().await;

    let leader = small.cluster.leader().await.expect("a leader");
    small.cluster.node(leader).kill().await.expect("killed");
    small.grow(Growth::Players, u64::MAX, &[]).await;
    small.delete_crowds(CROWDS / 2).await;
    small.check_recovery().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn hunts_and_streams_fill_the_memory_until_they_are_deleted() {
    for growth in [Growth::Hunts, Growth::Streams] {
        let mut small = Small::with_memory([256; 3]).await;
        let refusal = small.fill(growth).await;
        small.check_full(&refusal, "memory", "delete a hunt").await;
        small.check_only_memory_is_short().await;
        for step in 0..small.steps / 2 {
            let hunts = growth.hunts(step);
            let events =
                hunts.flat_map(|it| [event::hunt_cancelled(&it, ""), event::hunt_deleted(&it)]);
            append_batch(&small.old_session, events.collect()).await;
        }
        small.check_recovery().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_partition_holds_a_million_streams_in_500_mb() {
    let mut small = Small::with_memory([1_024; 3]).await;
    assert_eq!(small.grow(Growth::Streams, 1_000, &[]).await, None);
    small.cluster.settled_digests().await.expect("settled");
    let leader = small.cluster.leader().await.expect("a leader");
    let follower = leader % 3 + 1;
    take_snapshot(&small.cluster, follower).await;
    small.print_peaks();

    let node = small.cluster.node(follower);
    node.kill().await.expect("killed");
    let began = Instant::now();
    node.start().expect("started");
    let ready = small.cluster.wait_ready_within(PATIENCE).await;
    ready.expect("it starts");
    println!("a restart takes {:.1?}", began.elapsed());
    for node in small.cluster.nodes() {
        let resident_mb = resident_bytes(node) / 1_000_000;
        println!("node {} has {resident_mb} MB", node.spec().id);
        assert!(resident_mb <= 500);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn keys_fill_the_memory_until_they_expire() {
    let mut small = Small::with_memory([256; 3]).await;
    let refusal = small.fill(Growth::Keys).await;
    small.check_full(&refusal, "memory", "keys").await;
    small.check_only_memory_is_short().await;
    small.speed_up_time(10).await;
    small.grow(Growth::Keys, u64::MAX, &[]).await;
    small.check_recovery().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn sessions_fill_the_memory_until_they_are_evicted() {
    let mut small = Small::with_memory([256; 3]).await;
    let refusal = small.fill(Growth::Sessions).await;
    small.check_full(&refusal, "memory", "sessions").await;
    small.check_only_memory_is_short().await;
    small.speed_up_time(15).await;
    small.grow(Growth::Sessions, u64::MAX, &[]).await;
    small.check_recovery().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn failing_keys_fill_the_memory_until_their_groups_are_deleted() {
    let mut small = Small::with_memory([256; 3]).await;
    small.create_crowds().await;
    small.grow(Growth::Players, 33, &[]).await;
    let groups = ["a", "b", "c", "d"];
    let mut workers = Vec::new();
    for group in groups {
        let line = format!("group create {group} --ordering player --beginning");
        run(&small.cluster, &line).await.done();
    }
    for group in groups {
        let options = WorkerOptions {
            concurrency: 256,
            ..WorkerOptions::default()
        };
        let fail = async |_| {
            Err(NotDone::Retry {
                reason: "x".repeat(500),
                delay: Some(Duration::from_secs(3_600)),
            })
        };
        let worker = small.client.worker(group, options).run(fail);
        workers.push(AbortOnDropHandle::new(tokio::spawn(worker)));
    }

    for round in ["first", "after a restart"] {
        let mut number = 0;
        let is_refused = async || {
            number += 1;
            let player = format!("{HUNT}-{}-{number}", round.len());
            let appended = small.client.append_keyed(&player, registration(&player));
            let refusal = refusal_of(&appended.await.err()?);
            (refusal.reason == ErrorReason::NoRoom).then_some(refusal)
        };
        let refusal = until_within(&small.cluster, PATIENCE, round, is_refused).await;
        // The workers get time to do their worst.
        let term = term_on(&small.cluster, 1).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_alive(&small.cluster);
        let elections = term_on(&small.cluster, 1).await - term;
        assert!(elections <= 3, "the leadership moves around");
        small.steps += 1;
        small.check_full(&refusal, "memory", "group").await;
        small.restart_all().await;
    }
    drop(workers);
    for group in groups {
        run(&small.cluster, &format!("group delete {group}"))
            .await
            .done();
    }
    small.check_recovery().await;
}
