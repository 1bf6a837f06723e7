//! One small node among larger ones.

use super::growth::{CROWDS, Growth};
use super::{Small, assert_alive};
use crate::support::{
    assert_contains, check_all_nodes, end_offset, get, limit_memory, metric_of, prepare, run,
    spec_of, start_nodes, started_by, take_snapshot, until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_node_with_little_memory_steps_back_and_catches_up_after_a_deletion() {
    let mut small = Small::with_memory([256, 2_048, 2_048]).await;
    small.create_crowds().await;
    run(&small.cluster, "leader transfer --to 1").await.done();
    assert_eq!(small.grow(Growth::Players, 400, &[]).await, None);
    assert_ne!(small.cluster.leader().await.expect("a leader"), 1);

    for _ in 0..2 {
        let replica = small.cluster.replica(1, 0).await.expect("it responds");
        assert!(replica.end_offset < end_offset(&small.cluster).await);
        let address = spec_of(&small.cluster, 1).admin_address();
        let is_full = async || {
            get(&address, "/readyz")
                .await
                .contains("node_full")
                .then_some(())
        };
        until(&small.cluster, "a warning", is_full).await;
        small.print_peaks();
        assert_alive(&small.cluster);

        small.cluster.node(1).kill().await.expect("killed");
        small.cluster.node(1).start().expect("started");
        assert_eq!(small.grow(Growth::Players, 10, &[]).await, None);
        let responds = async || small.cluster.replica(1, 0).await;
        until(&small.cluster, "its start", responds).await;
    }
    small.delete_crowds(CROWDS).await;
    small.check_recovery().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_small_node_that_lacks_few_entries_catches_up_after_a_deletion() {
    let mut small = Small::with_memory([128, 2_048, 2_048]).await;
    small.create_crowds().await;
    assert_eq!(small.grow(Growth::Players, 80, &[]).await, None);
    small.delete_crowds(CROWDS).await;
    small.check_recovery().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_node_with_a_small_disk_steps_back_and_catches_up_with_more() {
    let mut cluster = prepare(3, 1, "");
    cluster.add_disk(1, 1_000_000_000).expect("a disk");
    let ballast = cluster.disk(1).fill(300_000_000).expect("filled");
    let mut small = Small::start(cluster, Vec::new()).await;
    run(&small.cluster, "leader transfer --to 1").await.done();
    assert_eq!(small.grow(Growth::Events, 400, &[]).await, None);
    assert_ne!(small.cluster.leader().await.expect("a leader"), 1);
    assert_contains!(
        run(&small.cluster, "doctor --fast").await.text(),
        "node_full"
    );

    std::fs::remove_file(ballast).expect("removed");
    small.check_recovery().await;
    check_all_nodes(&small.cluster, &small.acknowledged).await;
}

/// Retention needs two snapshots before it frees anything, so the follower has to stop in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_follower_with_a_full_disk_is_freed_by_retention() {
    let mut cluster = prepare(3, 1, "");
    cluster.add_disk(1, 400_000_000).expect("a disk");
    let mut small = Small::start(cluster, Vec::new()).await;
    small.create_crowds().await;
    assert_eq!(small.grow(Growth::Players, 125, &[]).await, None);
    assert_eq!(small.grow(Growth::Events, 400, &[]).await, None);
    let address = spec_of(&small.cluster, 1).admin_address();
    let has_stopped = async || {
        let page = get(&address, "/readyz").await;
        page.contains("takes no further entries").then_some(())
    };
    until(&small.cluster, "the follower's last level", has_stopped).await;

    small.set_retention();
    small.cluster.node(1).kill().await.expect("killed");
    small.check_recovery().await;
}

/// The follower has no memory for the new state beside its old one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn a_follower_installs_a_snapshot_in_the_memory_of_one_state() {
    let mut cluster = prepare(3, 1, "[retention]\nmax_bytes = 134217728\n");
    let groups = limit_memory(&mut cluster, &[512; 3]);
    let mut small = Small::start(cluster, groups).await;
    small.create_crowds().await;
    assert_eq!(small.grow(Growth::Players, 170, &[]).await, None);
    small.cluster.settled_digests().await.expect("settled");
    let leader = small.cluster.leader().await.expect("a leader");
    let follower = leader % 3 + 1;
    let one_state = small.cluster.node(follower).peak_bytes().expect("it runs");
    small.cluster.node(follower).kill().await.expect("killed");
    for _ in 0..5 {
        assert_eq!(small.grow(Growth::Events, 100, &[]).await, None);
        take_snapshot(&small.cluster, leader).await;
    }
    small.check_recovery().await;
    let installed = "huntlog_snapshots_total{partition=\"0\",result=\"installed\"}";
    assert!(metric_of(spec_of(&small.cluster, follower), installed).await > 0.0);
    let peak = small.cluster.node(follower).peak_bytes().expect("it runs");
    assert!(peak < one_state / 2 * 3, "{peak} bytes, after {one_state}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_uses_the_lower_of_its_setting_and_its_limit() {
    for (setting_mib, ulimit_mib) in [(128_u64, 4_096), (4_096, 128)] {
        let mut cluster = prepare(1, 1, "");
        let limited = format!("ulimit -m {}\nexec \"$node\" \"$@\"", ulimit_mib << 10);
        let program = started_by(cluster.dir(), &limited);
        let node = cluster.node(1);
        node.set_program(&program);
        node.set_env(
            "HUNTLOG_NODE__MEMORY_BYTES",
            &(setting_mib << 20).to_string(),
        );
        start_nodes(&mut cluster).await;
        let limit = metric_of(spec_of(&cluster, 1), "huntlog_limit{what=\"memory_bytes\"}").await;
        assert_eq!(limit.to_string(), (128 << 20).to_string());
    }
}
