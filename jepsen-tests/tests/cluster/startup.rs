//! A node that cannot start says why, and harms nothing.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use huntlog_jepsen::{Cluster, ClusterError, binary};

use crate::support::{bring_up, copy_dir, ends_saying};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_that_is_taken_is_named() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let address = cluster.nodes()[0].spec().client_address();
    let _holder = std::net::TcpListener::bind(&address).expect("a free address");
    cluster.node(1).start().expect("started");
    ends_saying(cluster.node(1), 3, &[&address, "listen.client"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_key_is_named_with_a_suggestion() {
    let mut cluster = Cluster::prepare(1, "[raft]\nheartbeet_ms = 50\n").expect("files");
    cluster.start_all().expect("started");
    ends_saying(cluster.node(1), 2, &["heartbeet_ms", "heartbeat_ms"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_ready_fails_if_a_node_exits_at_startup() {
    let mut cluster = Cluster::prepare(1, "[raft]\nheartbeet_ms = 50\n").expect("files");
    cluster.start_all().expect("started");
    let error = cluster.wait_ready().await.expect_err("it ends");
    assert!(
        matches!(&error, ClusterError::Ended { node: 1, log } if log.contains("heartbeat_ms")),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unusable_data_directory_is_named() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let data_dir = cluster.nodes()[0].spec().data_dir();
    fs::write(&data_dir, "not a directory").expect("written");
    cluster.start_all().expect("started");
    ends_saying(cluster.node(1), 3, &[&data_dir.display().to_string()]).await;
}

/// Lists the files below `path` that users other than their owner can access.
fn open_to_others(path: &Path) -> Vec<String> {
    let mode = fs::metadata(path).expect("there").permissions().mode();
    let own = (mode & 0o077 != 0).then(|| format!("{}: {mode:o}", path.display()));
    let mut found: Vec<_> = own.into_iter().collect();
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("readable") {
            found.extend(open_to_others(&entry.expect("readable").path()));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_is_private_whatever_the_umask() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    // The node inherits the empty umask.
    let usual = rustix::process::umask(rustix::fs::Mode::empty());
    let started = cluster.start_all();
    rustix::process::umask(usual);
    started.expect("started");
    cluster.wait_ready().await.expect("ready");
    let data_dir = cluster.nodes()[0].spec().data_dir();
    assert!(data_dir.join("index/db").is_file());
    let open = open_to_others(&data_dir);
    assert!(open.is_empty(), "{open:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_node_is_refused_under_its_old_id() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let victim = cluster.leader().await.expect("a leader");
    cluster.node(victim).kill().await.expect("killed");
    let data_dir = cluster.node(victim).spec().data_dir();
    fs::remove_dir_all(&data_dir).expect("emptied");
    cluster.leader().await.expect("another leader");
    cluster.node(victim).start().expect("started");
    ends_saying(cluster.node(victim), 4, &["an id never used before"]).await;
    assert!(
        cluster.status(victim % 3 + 1).await.is_some(),
        "the others go on"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_copy_of_the_data_is_refused_where_a_peer_remembers() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    let victim = leader % 3 + 1;
    cluster.node(victim).stop().await.expect("stopped");
    let data_dir = cluster.node(victim).spec().data_dir();
    let copy = cluster.dir().join("copy");
    copy_dir(&data_dir, &copy);
    bring_up(&mut cluster, victim).await;
    // Make sure that the victim reaches a higher term than the copy has.
    let leader = cluster.leader().await.expect("a leader");
    if leader != victim {
        cluster.node(leader).kill().await.expect("killed");
        cluster.leader().await.expect("another leader");
        bring_up(&mut cluster, leader).await;
    }
    cluster.node(victim).kill().await.expect("killed");
    let leader = cluster.leader().await.expect("a leader");
    assert_ne!(leader, victim);
    fs::remove_dir_all(&data_dir).expect("removed");
    copy_dir(&copy, &data_dir);
    cluster.node(victim).start().expect("started");
    ends_saying(cluster.node(victim), 4, &["older copy"]).await;
}

/// Starts a node twice while the machine lacks its peer address. The first is told to stop, and the
/// second gets the address.
const LATE_ADDRESS: &str = r#"
    start() {
        : >log
        "$NODE" run --config node.toml 2>>log &
        until grep 'waiting up to.*10.77.0.1:7651.*listen.peer' log; do kill -0 $!; sleep 0.05; done
    }
    trap 'cat log' EXIT
    ip link set lo up
    "$NODE" config init node.toml --listen-peer 10.77.0.1:7651 --security-insecure true
    start
    kill $!
    wait $!
    start
    ip address add 10.77.0.1/32 dev lo
    until grep 'belongs to no cluster' log; do kill -0 $!; sleep 0.05; done
    : <>/dev/tcp/10.77.0.1/7651
"#;

#[tokio::test]
async fn a_listen_address_that_appears_late_is_waited_for() {
    let in_namespaces = |script| {
        let mut command = tokio::process::Command::new("unshare");
        command.args(["--map-root-user", "--net", "--pid", "--kill-child"]);
        command.args(["bash", "-ec", script]).kill_on_drop(true);
        command
    };
    let possible = in_namespaces("ip link").output().await;
    assert!(
        possible.is_ok_and(|output| output.status.success()),
        "this test needs namespaces (unshare) and ip"
    );
    let dir = tempfile::tempdir().expect("a directory");
    let running = in_namespaces(LATE_ADDRESS)
        .env("NODE", binary("huntlog-node").expect("built"))
        .current_dir(&dir)
        .output();
    let output = tokio::time::timeout(Duration::from_mins(1), running).await;
    let output = output.expect("it ends").expect("there is unshare");
    assert!(output.status.success(), "{output:?}");
}
