//! Tests of what an installation relies on: `config`, readiness for systemd, allocator options.

use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::Duration;

use huntlog_jepsen::{Cluster, binary};

use crate::support::{assert_contains, repository, start_nodes};

/// Runs a program, and returns its exit status, its output and its errors.
fn run(program: &str, arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String, String) {
    let mut command = Command::new(binary(program).expect("it is built"));
    command.args(arguments).env_clear().envs(variables.to_vec());
    let output = command.output().expect("it starts");
    let [out, errors] =
        [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("text"));
    (output.status.code().expect("it exits"), out, errors)
}

#[test]
fn config_show_reads_back_what_config_init_wrote() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("etc/node.toml");
    let file = file.to_str().expect("UTF-8");
    let member = r#"{ id = 7, peer_address = "[::1]:7651", client_address = "localhost:7650" }"#;
    let members = format!("--cluster-initial-members=[{member}]");
    let flags = ["--node-id=7", "--node-data-dir=a \"b\"\\\x7f", &members];
    let init = [&["config", "init", file][..], &flags].concat();
    assert_eq!(run("huntlog-node", &init, &[]).0, 0);
    let written = fs::read_to_string(file).expect("written");

    let show = ["config", "show", "-c", file, "--raft-heartbeat-ms=40"];
    let variables = [
        ("HUNTLOG_RAFT__HEARTBEAT_MS", "20"),
        ("HUNTLOG_CLUSTER__NAME", "quay"),
        ("RUST_LOG", "debug"),
    ];
    let (_, shown, errors) = run("huntlog-node", &show, &variables);
    let shown = Vec::from_iter(shown.split_whitespace()).join(" ");
    let line = 1 + written.lines().position(|it| it == "id = 7").expect("set");
    for expected in [
        &*format!("node.id = 7 # {file}:{line}:6"),
        r#"node.data_dir = "a \"b\"\\\u007f" #"#,
        member,
        r#"cluster.name = "quay" # HUNTLOG_CLUSTER__NAME"#,
        "raft.heartbeat_ms = 40 # --raft-heartbeat-ms",
        "raft.election_min_ms = 100 # default",
        r#"log.level = "debug" # RUST_LOG"#,
    ] {
        assert!(shown.contains(expected), "{expected}: {shown}{errors}");
    }

    // An existing file is kept, and an invalid configuration is not written.
    assert_eq!(run("huntlog-node", &init[..3], &[]).0, 3);
    assert_eq!(fs::read_to_string(file).expect("kept"), written);
    let (status, out, errors) = run("huntlog-node", &["config", "init", "--tls-cert=a"], &[]);
    assert_eq!((status, &*out), (2, ""));
    assert_contains!(errors, "config init: error: tls.key");
}

#[test]
fn a_node_without_any_configuration_names_the_next_step() {
    let (status, _, errors) = run("huntlog-node", &["run", "--config=/dev/null"], &[]);
    assert_eq!(status, 2);
    assert_contains!(errors, "node.id is not set", "`huntlog-node config init`");
}

#[test]
fn errors_show_the_absolute_path_of_an_unreadable_file() {
    let tried = std::path::absolute("gone").expect("a working directory");
    for line in [
        "huntlog-node run --config gone",
        "huntlog-node inspect gone",
        "huntlog-node compact --node-id 1 --cluster-name a --node-data-dir gone",
        "huntlog-node restore --dry-run --from gone",
        "huntlog-notifier --config gone check",
        "huntctl cert show gone",
        "huntctl access check gone",
        "huntctl hunt list --token-file gone",
        "huntctl hunt create a --file gone",
        "huntctl verify --ledger gone",
        "huntctl plan gone",
    ] {
        let words = Vec::from_iter(line.split(' '));
        let (status, _, errors) = run(words[0], &words[1..], &[]);
        let is_shown = errors.contains(&tried.display().to_string());
        assert!(status != 0 && is_shown, "{line}: {errors}");
    }
}

#[test]
fn flags_and_variables_need_no_file() {
    let show = ["config", "show", "--node-id=4", "--node-data-dir=data"];
    let (status, _, errors) = run("huntlog-node", &show, &[]);
    assert_eq!(status, 2);
    assert_contains!(errors, "(no --config): error: cluster.name is not set");

    let (status, shown, errors) = run("huntlog-node", &show, &[("HUNTLOG_CLUSTER__NAME", "quay")]);
    assert_eq!((status, &*errors), (0, ""));
    assert_contains!(shown, "node.id = 4", r#"cluster.name = "quay""#);

    let quoted = [("HUNTLOG_NODE__DATA_DIR", r#""/data""#)];
    assert_contains!(
        run("huntlog-node", &show[..3], &quoted).2,
        "the quotes are part of the value"
    );
}

#[test]
fn an_empty_variable_cancels_the_initial_members() {
    let file = repository().join("cluster-configs/three-node/node1.toml");
    let show = [
        "config",
        "show",
        "--node-id=4",
        "-c",
        file.to_str().expect("UTF-8"),
    ];
    assert_eq!(run("huntlog-node", &show, &[]).0, 2);
    let variables = [("HUNTLOG_CLUSTER__INITIAL_MEMBERS", "")];
    assert_contains!(
        run("huntlog-node", &show, &variables).1,
        "initial_members = []"
    );
}

#[test]
fn service_links_cause_no_warning() {
    let links = [
        ("HUNTLOG_PORT", "tcp://10.0.0.1:7650"),
        ("HUNTLOG_PORT_7650_TCP_ADDR", "10.0.0.1"),
        ("HUNTLOG_SERVICE_HOST", "10.0.0.1"),
        ("HUNTLOG_PUBLIC_SERVICE_PORT_CLIENT", "7650"),
    ];
    let file = repository().join("cluster-configs/three-node/node1.toml");
    let show = ["config", "show", "-c", file.to_str().expect("UTF-8")];
    for (program, arguments) in [
        ("huntlog-node", &show[..]),
        ("huntctl", &["completions", "fish"]),
    ] {
        assert_eq!(run(program, arguments, &links).2, "");
        assert_contains!(
            run(program, arguments, &[("HUNTLOG_PORT", "7650")]).2,
            "HUNTLOG_PORT"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspect_does_not_vouch_for_an_index_that_it_cannot_copy() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    cluster.node(1).stop().await.expect("stopped");
    let data = cluster.node(1).spec().data_dir();
    let inspect = ["inspect", "--verify", data.to_str().expect("UTF-8")];
    assert_contains!(run("huntlog-node", &inspect, &[]).1, "so does the index");
    let (_, report, _) = run("huntlog-node", &inspect, &[("TMPDIR", "/proc")]);
    assert!(
        report.ends_with("but the index was not checked\n"),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_behind_a_mapped_port_is_healthy() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    // Nothing listens at the advertised address.
    let members = r#"[{ id = 1, peer_address = "127.0.0.1:2", client_address = "127.0.0.1:1" }]"#;
    cluster
        .node(1)
        .set_env("HUNTLOG_CLUSTER__INITIAL_MEMBERS", members);
    start_nodes(&mut cluster).await;
    let mapped = cluster.node(1).spec().client_address();
    let variables = [("HUNTLOG_ENDPOINTS", &*mapped)];
    assert_contains!(
        run("huntctl", &["cluster", "health"], &variables).1,
        "healthy: 1 node"
    );
    let (_, report, errors) = run("huntctl", &["doctor"], &variables);
    assert_contains!(errors, "but not at its client_address 127.0.0.1:1");
    assert!(
        !report.is_empty() && !report.contains("node_down"),
        "{report}{errors}"
    );
}

#[test]
fn manual_refuses_a_remote_directory() {
    for program in ["huntlog-node", "huntlog-notifier"] {
        let (status, _, errors) = run(program, &["manual", "s3://bucket/man1"], &[]);
        assert!(status == 2 && errors.contains("looks remote"), "{errors}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_in_a_service_directory_transfers_ownership_or_warns() {
    const SERVICE: u32 = 7650;
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let (etc, data) = (cluster.dir().join("etc"), cluster.node(1).spec().data_dir());
    for dir in [&etc, &data] {
        fs::create_dir_all(dir).expect("made");
        chown(dir, Some(SERVICE), Some(0)).expect("this test needs root");
    }
    let file = etc.join("new/node.toml");
    let init = ["config", "init", file.to_str().expect("UTF-8")];
    assert_eq!(run("huntlog-node", &init, &[]).0, 0);
    assert_eq!(file.metadata().expect("written").uid(), SERVICE);

    start_nodes(&mut cluster).await;
    cluster.node(1).stop().await.expect("stopped");
    let log = cluster.node(1).log();
    assert_contains!(log, "runs as root in another user's");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn systemd_is_notified_once_the_ports_listen_without_a_quorum() {
    let mut cluster = Cluster::prepare(5, "").expect("files");
    let path = cluster.dir().join("notify").display().to_string();
    let sockets = [
        (path.clone(), SocketAddr::from_pathname(&path)),
        (format!("@{path}"), SocketAddr::from_abstract_name(&path)),
    ];
    for (id, (name, address)) in (1..).zip(sockets) {
        let socket = UnixDatagram::bind_addr(&address.expect("valid")).expect("bound");
        let timeout = Some(Duration::from_mins(1));
        socket.set_read_timeout(timeout).expect("set");
        let node = cluster.node(id);
        node.start_with(&[("NOTIFY_SOCKET", &name)])
            .expect("started");
        let mut message = [0; 16];
        let length = socket.recv(&mut message).expect("notified");
        assert_eq!(&message[..length], b"READY=1");
        std::net::TcpStream::connect(node.spec().client_address()).expect("it listens");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_queue_at_systemd_only_delays_the_notification() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let path = cluster.dir().join("notify").display().to_string();
    let socket = UnixDatagram::bind(&path).expect("bound");
    // Each message has a sender of its own, so that only the receiver's queue can be full.
    let send = || {
        let sender = UnixDatagram::unbound().expect("a socket");
        sender.set_nonblocking(true).expect("set");
        sender.send_to(b"STATUS=", &path).ok()
    };
    let queued = std::iter::from_fn(send).count();
    cluster.node(1).set_env("NOTIFY_SOCKET", &path);

    // A node that waits for room serves, and stops on a signal.
    start_nodes(&mut cluster).await;
    let stopped = cluster.node(1).stop().await.expect("stopped");
    assert!(stopped.is_some_and(|status| status.success()));

    start_nodes(&mut cluster).await;
    let timeout = Some(Duration::from_secs(20));
    socket.set_read_timeout(timeout).expect("set");
    let mut message = [0; 7];
    for _ in 0..=queued {
        socket.recv(&mut message).expect("notified");
    }
    assert_eq!(&message, b"READY=1");
}

#[test]
fn the_programs_carry_their_allocator_options() {
    for (program, ms) in [("huntlog-node", 3000), ("huntctl", 500)] {
        let variables = [("_RJEM_MALLOC_CONF", "stats_print:true")];
        let (_, _, report) = run(program, &["--version"], &variables);
        assert_contains!(report, &format!("opt.dirty_decay_ms: {ms} "));
    }
}
