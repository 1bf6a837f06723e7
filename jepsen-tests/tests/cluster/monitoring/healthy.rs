//! The doctor and `top` on healthy clusters, and where there is no cluster.

use huntlog_conditions::thresholds::UNSAFE_FILE_SYSTEMS;
use huntlog_jepsen::Cluster;
use tokio::net::TcpListener;

use super::monitored_cluster::start_bench;
use crate::support::{
    LONG_TIMERS, Load, ask, ask_text, end_offset, get, list_members, run, start_cluster,
    start_waiting_with, until, with_node,
};

/// The conditions that a busy host causes in a healthy cluster.
const SLOW_HOST: &str = "append_slow,sync_slow,peer_slow";

async fn expect_healthy(cluster: &Cluster, shape: &str) {
    expect_healthy_but_for(SLOW_HOST, cluster, shape).await;
}

/// Waits until every node has reached all others, and asks the doctor once.
async fn expect_healthy_but_for(ignored: &str, cluster: &Cluster, shape: &str) {
    cluster.wait_ready().await.expect("ready");
    let spare = format!(
        "huntlog_failure_tolerance{{partition=\"0\"}} {}\n",
        cluster.nodes().len() / 2
    );
    let mut words = format!("doctor --interval=2s --ignore={ignored}");
    for node in cluster.nodes() {
        let admin = node.spec().admin_address();
        let connected =
            async || Some(get(&admin, "/metrics").await).filter(|it| it.contains(&spare));
        let metrics = until(cluster, "all peers", connected).await;
        // Some hosts keep temporary directories in memory.
        if UNSAFE_FILE_SYSTEMS
            .iter()
            .any(|name| metrics.contains(&format!("\"{name}\"")))
        {
            words += ",unsafe_file_system";
        }
    }
    let answer = ask_text(&cluster.endpoints()[..1], &words).await;
    assert_eq!(
        answer,
        (0, "healthy\n".to_owned()),
        "{} nodes, {shape}",
        cluster.nodes().len()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn twenty_healthy_clusters_are_reported_healthy() {
    for count in [1, 3, 5, 7] {
        for shape in [
            "new",
            "in use",
            "with a retention",
            "restarted",
            "with a new member",
        ] {
            let retention = "[retention]\nmax_age_seconds = 1\n[snapshot]\nevery_seconds = 2\n";
            let extra = if shape.ends_with("retention") {
                retention
            } else {
                ""
            };
            let mut cluster = start_cluster(count, &format!("{LONG_TIMERS}{extra}")).await;
            let endpoints = cluster.endpoints();
            if shape == "new" {
                expect_healthy(&cluster, shape).await;
                continue;
            }
            let load = Load::start(&cluster, 2).await;
            load.progress(&cluster, 20).await;
            if shape == "restarted" {
                let leader = cluster.leader().await.expect("a leader");
                cluster.node(leader).kill().await.expect("killed");
                cluster.start_all().expect("started");
            } else if shape == "with a new member" {
                let new = start_waiting_with(&mut cluster, 9, LONG_TIMERS).await;
                with_node(&endpoints, "member add", &new).await.done();
                // Order the steps so that the cluster always has one to seven voters.
                let mut steps = ["member promote 9", "member remove 1"];
                steps.rotate_left(usize::from(count == 7));
                for step in steps {
                    run(&cluster, step).await.done();
                }
                cluster.remove(1).await.expect("ended");
                // The doctor reminds of the manual's last step, which is to list the new members.
                let ignored = format!("{SLOW_HOST},settings_differ");
                expect_healthy_but_for(&ignored, &cluster, shape).await;
                list_members(&mut cluster);
                for node in cluster.nodes_mut() {
                    node.kill().await.expect("killed");
                }
                cluster.start_all().expect("started");
            }
            expect_healthy(&cluster, shape).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_new_cluster_of_twelve_partitions_is_reported_healthy() {
    let cluster = crate::partitions::start_three(12, 10).await;
    Load::start(&cluster, 1).await.finish().await;
    expect_healthy(&cluster, "with 12 partitions").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_under_full_load_is_healthy_and_top_shows_the_load() {
    let mut cluster = start_cluster(3, LONG_TIMERS).await;
    let load = start_bench(&cluster, "--batch=128 --in-flight=16");
    let flowing = async || (end_offset(&cluster).await > 10_000).then_some(());
    until(&cluster, "the load", flowing).await;
    expect_healthy(&cluster, "under full load").await;

    let endpoints = cluster.endpoints();
    let figures = [
        "events_per_second",
        "p50_ms",
        "p99_ms",
        "sync_p99_ms",
        "disk_free_bytes",
    ];
    let leader = until(&cluster, "a leader with all figures in top", async || {
        let top = ask(&endpoints, "top").await.done();
        let mut nodes = top["nodes"].as_array().expect("a list").iter();
        let leader = nodes.find(|node| node["role"] == "leader")?;
        let is_shown = |figure: &&str| leader[figure].as_f64() > Some(0.0);
        figures.iter().all(is_shown).then(|| leader.clone())
    })
    .await;
    // Blocks that the file system reserves are not free, even for root.
    let disk = rustix::fs::statvfs(cluster.dir()).expect("it is mounted");
    let shown = leader["disk_free_bytes"].as_f64().expect("a number");
    assert!(
        (shown - (disk.f_bavail * disk.f_frsize) as f64).abs() < 2e9,
        "{shown}"
    );
    drop(load);
    cluster.node(3).kill().await.expect("killed");
    let (status, table) = ask_text(&endpoints, "top --timeout=3s").await;
    let row = table.lines().nth(3).unwrap_or_default();
    assert!(
        status == 0 && row.contains(&endpoints[2]) && row.ends_with("node_down"),
        "{table}"
    );
    assert!(!table.contains('\x1b'), "{table:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_other_than_a_client_port_gives_exit_status_4() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let spec = cluster.nodes()[0].spec();
    let mute = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mute = mute.local_addr().expect("bound").to_string();
    let wrong = [
        spec.admin_address(),
        spec.peer_address(),
        mute,
        format!("{}:1", spec.ip),
    ];
    for command in ["doctor", "top"] {
        let (status, output) = ask_text(&wrong, &format!("{command} --timeout=500ms")).await;
        assert_eq!(status, 4, "{output}");
        assert!(
            wrong.iter().all(|address| output.contains(address)),
            "{output}"
        );
    }
}
