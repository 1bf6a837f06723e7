//! The processes of nodes and commands: how they start, what they hold, and how they end.

use std::fs;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use huntlog_jepsen::{Cluster, NodeProcess, binary};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

/// Writes a script that starts a node by the shell command `how`, which uses `"$node"`
/// and `"$@"`.
pub(crate) fn started_by(dir: &Path, how: &str) -> PathBuf {
    let node = binary("huntlog-node").expect("it is built");
    let script = dir.join("start-node");
    let text = format!("#!/bin/sh\nnode='{}'\n{how}\n", node.display());
    fs::write(&script, text).expect("written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).expect("its owner's");
    script
}

/// Limits the open files of every node, from its next start on.
pub(crate) fn limit_descriptors(cluster: &mut Cluster, count: u64) {
    let limited = format!("ulimit -n {count}\nexec \"$node\" \"$@\"");
    let program = started_by(cluster.dir(), &limited);
    for node in cluster.nodes_mut() {
        node.set_program(&program);
    }
}

/// Makes node 1 log a lot into a pipe that nobody reads. The pipe is open while the result lives.
pub(crate) fn log_into_unread_pipe(cluster: &mut Cluster) -> fs::File {
    let pipe = cluster.dir().join("errors");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(made.expect("mkfifo starts").success());
    let into_pipe = format!("exec \"$node\" \"$@\" 2>'{}'", pipe.display());
    let program = started_by(cluster.dir(), &into_pipe);
    cluster.node(1).set_program(&program);
    cluster.node(1).set_env("RUST_LOG", "trace");
    let mut options = fs::File::options();
    options.read(true).custom_flags(libc::O_NONBLOCK);
    options.open(pipe).expect("opened")
}

/// Signals a child of the test.
pub(crate) fn send_signal(pid: Option<u32>, signal: Signal) {
    let pid = Pid::from_raw(pid.expect("it runs").cast_signed());
    kill_process(pid.expect("not 0"), signal).expect("sent");
}

pub(crate) fn resident_bytes(node: &NodeProcess) -> u64 {
    let pid = node.pid().expect("it runs");
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a process of ours");
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS:"))
        .expect("every process has one");
    let kib = line.split_whitespace().nth(1).expect("a number");
    kib.parse::<u64>().expect("a number") * 1024
}

/// Waits until `file` exists. Panics if `process` ends before that.
pub(crate) async fn wait_for_file(file: &Path, process: &mut Child) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(120);
    while !file.exists() {
        if let Some(status) = process.try_wait().expect("a child of ours") {
            panic!(
                "the process ended with {status} before {} was there",
                file.display()
            );
        }
        assert!(
            tokio::time::Instant::now() < deadline,
            "{} is not there after two minutes",
            file.display()
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until the process ends by itself, and returns its exit status.
pub(crate) async fn ended(node: &mut NodeProcess) -> i32 {
    let status = tokio::time::timeout(Duration::from_secs(20), node.wait())
        .await
        .expect("it ends by itself")
        .expect("a child of ours")
        .expect("it was started");
    status.code().expect("not killed by a signal")
}

/// Waits until the node ends by itself with `status`, and has all `parts` in its log.
pub(crate) async fn ends_saying(node: &mut NodeProcess, status: i32, parts: &[&str]) {
    let (found, log) = (ended(node).await, node.log());
    assert_eq!(found, status, "{log}");
    for part in parts {
        assert!(log.contains(part), "no {part:?} in {log}");
    }
}
